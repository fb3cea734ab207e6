//! Parses what users write in options and environment variables.
//!
//! The programs and [`ClerkBuilder::from_env`](crate::ClerkBuilder::from_env) share it, so that a
//! setting means the same to all of them.

#[cfg(feature = "_tls")]
mod credentials;

use std::time::Duration;

#[cfg(feature = "_tls")]
pub use self::credentials::{Credentials, CredentialsError, FileSetting, tls_files};
use crate::transport::{Addr, AddrError, Servers};

/// Why a string is not a valid duration for a setting.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum DurationError {
    /// It is neither a number nor one with units.
    #[error("{0}; write 500ms, 2s or 1m, or seconds: 2")]
    Malformed(#[from] humantime::DurationError),
    /// It is negative.
    #[error("the duration must not be negative; write 500ms, 2s or 1m, or seconds: 2")]
    Negative,
    /// It has the unit `M`, by which humantime means months, and most people minutes.
    #[error("`M` is ambiguous: write `m` for minutes, or `months`")]
    Ambiguous,
    /// It is too short or too long.
    #[error("it must be from 1ms to 365days")]
    OutOfRange,
}

/// Parses `500ms`, `2s`, `1m`, or seconds without a unit, as `2` or `0.5`.
///
/// # Errors
///
/// [`DurationError`] unless it is from a millisecond to a year.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    let duration = span(text)?;
    let useful = Duration::from_millis(1)..=Duration::from_hours(365 * 24);
    if useful.contains(&duration) {
        Ok(duration)
    } else {
        Err(DurationError::OutOfRange)
    }
}

/// Parses a duration that may be zero.
///
/// # Errors
///
/// [`DurationError`] if it is malformed, ambiguous or negative.
pub fn span(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    if text.starts_with('-') {
        return Err(DurationError::Negative);
    }
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).map_err(|_| DurationError::OutOfRange);
    }
    check_sum(text)?;
    let duration = humantime::parse_duration(text)?;
    if text.contains('M') {
        return Err(DurationError::Ambiguous);
    }
    Ok(duration)
}

/// Checks that a duration can hold the sum of the terms of a text such as `1m 30s`. humantime
/// panics if the carry from the nanoseconds overflows, even in a term that it would then reject.
fn check_sum(text: &str) -> Result<(), humantime::DurationError> {
    let characters: Vec<_> = text.chars().collect();
    let mut sum = Duration::ZERO;
    let mut offset = 0;
    for term in characters.chunk_by(|one, next| !one.is_alphabetic() || next.is_alphabetic()) {
        let term: String = term.iter().collect();
        // An error names a position, so a term that fails is parsed again at its place in the text.
        let parsed = humantime::parse_duration(&term)
            .or_else(|_| humantime::parse_duration(&(" ".repeat(offset) + &term)))?;
        sum = sum
            .checked_add(parsed)
            .ok_or(humantime::DurationError::NumberOverflow)?;
        offset += term.len();
    }
    Ok(())
}

/// A string is not a valid value of a switch.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected `true` or `false`, `yes` or `no`, `on` or `off`, `1` or `0`")]
pub struct SwitchError;

/// Parses the value of a switch, in upper or lower case.
///
/// # Errors
///
/// [`SwitchError`] if it means neither on nor off.
pub fn switch(text: &str) -> Result<bool, SwitchError> {
    match text.trim().to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err(SwitchError),
    }
}

/// Why a string is not a valid address for a setting.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// It is no address at all.
    #[error(transparent)]
    Malformed(#[from] AddrError),
    /// No other process can reach it.
    #[error("`{0}` is an in-memory address: expected HOST:PORT or unix:PATH")]
    InMemory(Addr),
    /// It is too long to repeat in a message.
    #[error("the address has {bytes} bytes, expected at most {LONGEST_ADDRESS}")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
}

/// In bytes: more than the longest host name and the longest socket path together.
const LONGEST_ADDRESS: usize = 512;

/// Parses an address that can be reached from another process.
///
/// # Errors
///
/// [`AddressError`] if it is not one.
pub fn address(text: &str) -> Result<Addr, AddressError> {
    check_length(text)?;
    match text.trim().parse()? {
        memory @ Addr::Memory(_) => Err(AddressError::InMemory(memory)),
        addr => Ok(addr),
    }
}

fn check_length(text: &str) -> Result<(), AddressError> {
    match text.len() {
        bytes if bytes > LONGEST_ADDRESS => Err(AddressError::TooLong { bytes }),
        _ => Ok(()),
    }
}

/// Parses a list of such addresses.
///
/// # Errors
///
/// [`AddressError`] if it is not one.
pub fn servers(text: &str) -> Result<Servers, AddressError> {
    text.split(',').try_for_each(check_length)?;
    let servers: Servers = text.parse()?;
    let is_memory = |addr: &&Addr| matches!(addr, Addr::Memory(_));
    match servers.addresses().iter().find(is_memory) {
        Some(memory) => Err(AddressError::InMemory(memory.clone())),
        None => Ok(servers),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn durations_are_written_as_people_write_them() {
        for (text, millis) in [
            ("500ms", 500),
            ("2s", 2_000),
            ("1m", 60_000),
            ("1s 500ms", 1_500),
            ("5", 5_000),
            ("0.5", 500),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)));
        }
    }

    #[test]
    fn a_duration_is_neither_nothing_nor_for_ever_nor_negative() {
        for text in ["-1", "-1s", "-inf"] {
            assert_eq!(duration(text), Err(DurationError::Negative), "{text}");
        }
        for text in ["", "1 fortnight", "soon"] {
            assert_matches!(duration(text), Err(DurationError::Malformed(_)), "{text}");
        }
        for text in ["0s", "0", "999us", "366days", "inf", "nan", "1e99"] {
            assert_eq!(duration(text), Err(DurationError::OutOfRange));
        }
    }

    #[test]
    fn an_error_names_its_position_in_the_whole_text() {
        let expected = humantime::DurationError::InvalidCharacter(4);
        assert_eq!(span("1m 3$"), Err(expected.into()));
    }

    #[test]
    fn a_sum_that_overflows_is_an_error() {
        for text in [
            "18446744073709551615s 1000000000ns",
            "18446744073709551615s1000000µs !",
            "18446744073709551615s 1000000000.5ns",
            "18446744073709551615s 1000.0000001ms",
            "18446744073709551615.5s 0.5s",
            "500ms 307445734561825860m 15s 500ms",
        ] {
            assert_eq!(
                span(text),
                Err(humantime::DurationError::NumberOverflow.into()),
                "{text}"
            );
        }
    }

    #[test]
    fn an_address_in_this_process_is_of_no_use_to_a_program() {
        address("unix:/run/lock").expect("accepted");
        assert_matches!(address("memory:a"), Err(AddressError::InMemory(_)));
        assert_matches!(servers("a:1,memory:b"), Err(AddressError::InMemory(_)));
        assert_matches!(servers(","), Err(AddressError::Malformed(_)));
        servers("a:1,b:1,c:1").expect("accepted");
        let bytes = 513;
        let long = "x".repeat(bytes);
        for list in [long.clone(), format!("a:1,{long}"), format!("{long},a:1")] {
            assert_eq!(servers(&list), Err(AddressError::TooLong { bytes }));
        }
        assert_eq!(address(&long), Err(AddressError::TooLong { bytes }));
    }
}
