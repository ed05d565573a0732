//! libFuzzer's entry to the check `lua_struct`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| slotcore_fuzz::scripts::lua_struct(data));
