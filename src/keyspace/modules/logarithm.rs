//! A logarithm with the same bits on every machine. That of the C library may differ in the last bit, and a replica on
//! another system would then build another sketch than its primary.

use std::f64::consts::{LN_2, SQRT_2};

/// The natural logarithm of a positive, normal number, with a relative error below 1e-15.
pub(super) fn ln(number: f64) -> f64 {
    const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;
    const TERMS_COUNT: u32 = 11;
    let mut exponent = (number.to_bits() >> FRACTION_BITS) as i32 - (f64::MAX_EXP - 1);
    let mut mantissa = f64::from_bits((number.to_bits() % (1 << FRACTION_BITS)) | 1f64.to_bits());
    if mantissa > SQRT_2 {
        mantissa /= 2.0;
        exponent += 1;
    }
    // ln(m) = 2 (z + z^3 / 3 + z^5 / 5 + ...), with z = (m - 1) / (m + 1).
    let z = (mantissa - 1.0) / (mantissa + 1.0);
    let series = (0..TERMS_COUNT).rev().fold(0.0, |sum, term| sum * (z * z) + 1.0 / f64::from(2 * term + 1));
    f64::from(exponent) * LN_2 + 2.0 * z * series
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logarithm_is_that_of_the_standard_library_but_for_rounding() {
        let powers = (-3000..3000).map(|exponent| 1.0137f64.powi(exponent));
        for number in powers.chain([1.0 - f64::EPSILON, SQRT_2, f64::MIN_POSITIVE, f64::MAX]) {
            assert!((ln(number) - number.ln()).abs() <= 1e-15 * number.ln().abs(), "{number}");
        }
    }
}
