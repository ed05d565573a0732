//! libFuzzer's entry to the check `json_document`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::modules::json_document(data));
