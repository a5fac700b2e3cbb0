//! The environment variables that make tests run longer.

/// Returns `true` if `CONVOKE_SOAK=1` requests the long versions of tests.
#[must_use]
pub fn is_soak() -> bool {
    std::env::var("CONVOKE_SOAK").is_ok_and(|value| value == "1")
}

/// Returns the number of property-test cases: `CONVOKE_PROPTEST_CASES` if it is set, and `quick` otherwise.
///
/// # Panics
/// Panics if the variable is not a number.
#[must_use]
pub fn proptest_cases(quick: u32) -> u32 {
    let cases = std::env::var("CONVOKE_PROPTEST_CASES").ok();
    cases.map_or(quick, |cases| cases.parse().expect("CONVOKE_PROPTEST_CASES is a number"))
}
