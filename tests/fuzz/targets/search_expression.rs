//! libFuzzer's entry to the check `search_expression`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::search::search_expression(data));
