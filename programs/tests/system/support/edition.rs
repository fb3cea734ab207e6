//! How many rounds the long tests play.

/// Returns whether `LONG_TESTS=1` is set.
#[expect(
    clippy::disallowed_methods,
    reason = "the harness passes no settings in"
)]
pub(crate) fn is_long() -> bool {
    std::env::var_os("LONG_TESTS").is_some_and(|value| value == "1")
}

/// Returns whether the ignored tests run too. A test then plays its whole matrix.
pub(crate) fn is_exhaustive() -> bool {
    std::env::args().any(|arg| arg == "--include-ignored")
}

/// Returns `small`, or `long` if `LONG_TESTS=1` is set.
pub(crate) fn rounds(small: u32, long: u32) -> u32 {
    if is_long() { long } else { small }
}
