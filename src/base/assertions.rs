//! Assertions that cost too much for a release, and the length of random tests.

/// Like `debug_assert!`, in unit tests and in every build with the profile `dev`. That profile has `debug-assertions`
/// off, because the checks that this setting adds to the standard library make the build and the tests much slower.
macro_rules! test_assert {
    ($($arguments:tt)*) => {
        if cfg!(any(test, test_build)) {
            assert!($($arguments)*);
        }
    };
}

pub(crate) use test_assert;

/// How often a test repeats itself with other random inputs: `count` times in `tools/test --long`, and else a fifth of
/// that, at least once.
pub fn repetitions(count: u32) -> u32 {
    if std::env::var_os("SLOTCORE_TEST_LONG").is_some() { count } else { count.div_ceil(5) }
}

/// Which of its fixed seeds, from 0 below `count`, a simulation runs. `tools/test` has `SLOTCORE_SIM_SAMPLE` choose one of
/// them. Without that variable, all run.
pub fn fixed_seeds(count: u64) -> std::ops::Range<u64> {
    let sample = std::env::var("SLOTCORE_SIM_SAMPLE").ok().and_then(|text| text.parse::<u64>().ok());
    sample.and_then(|number| number.checked_rem(count)).map_or(0..count, |seed| seed..seed + 1)
}
