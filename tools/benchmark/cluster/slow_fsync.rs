//! A library for LD_PRELOAD. Each fsync takes as many milliseconds more as the file `fsync-ms` in the working directory says.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::time::Duration;

const RTLD_NEXT: *mut c_void = usize::MAX as *mut c_void;

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> Option<extern "C" fn(c_int) -> c_int>;
}

fn delayed(name: &CStr, descriptor: c_int) -> c_int {
    let delay_ms = std::fs::read_to_string("fsync-ms").ok().and_then(|text| text.parse().ok());
    std::thread::sleep(Duration::from_millis(delay_ms.unwrap_or(0)));
    // SAFETY: both functions of the C library have the declared signature.
    unsafe { dlsym(RTLD_NEXT, name.as_ptr()) }.map_or(-1, |real| real(descriptor))
}

#[unsafe(no_mangle)]
pub extern "C" fn fsync(descriptor: c_int) -> c_int {
    delayed(c"fsync", descriptor)
}

#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    delayed(c"fdatasync", descriptor)
}
