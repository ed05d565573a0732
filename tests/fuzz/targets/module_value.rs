//! libFuzzer's entry to the check `module_value`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::modules::module_value(data));
