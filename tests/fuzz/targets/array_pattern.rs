//! libFuzzer's entry to the check `array_pattern`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::modules::array_pattern(data));
