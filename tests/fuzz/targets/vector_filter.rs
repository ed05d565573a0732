//! libFuzzer's entry to the check `vector_filter`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::modules::vector_filter(data));
