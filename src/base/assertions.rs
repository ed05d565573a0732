//! Assertions that cost too much for a release.

/// Like `debug_assert!`, in every build with the profile `dev` or `test`. These profiles have `debug-assertions` off,
/// because the checks that this setting adds to the standard library make the build and the tests much slower.
macro_rules! test_assert {
    ($($arguments:tt)*) => {
        if cfg!(test_build) {
            assert!($($arguments)*);
        }
    };
}

pub(crate) use test_assert;
