//! libFuzzer's entry to the check `search_wire`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::search::search_wire(data));
