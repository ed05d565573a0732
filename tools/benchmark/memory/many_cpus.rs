//! A library for LD_PRELOAD. The process sees as many CPUs as the variable `SHOWN_CPUS` says.

use std::ffi::c_int;

/// # Safety
/// `set` points to `bytes` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn sched_getaffinity(_: c_int, bytes: usize, set: *mut u8) -> c_int {
    let count: usize = std::env::var("SHOWN_CPUS").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    // SAFETY: as the caller promises.
    let set = unsafe { std::slice::from_raw_parts_mut(set, bytes) };
    set.fill(0);
    (0..count.min(8 * bytes)).for_each(|cpu| set[cpu / 8] |= 1 << (cpu % 8));
    0
}
