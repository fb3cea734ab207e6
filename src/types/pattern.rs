//! Patterns for the names of locks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{LockName, NameError};

/// Names of locks: `billing/*` is all that begin with `billing/`, `billing` is that name alone, and
/// `*` is every name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockPattern {
    /// The name, or how the names begin.
    text: String,
    is_prefix: bool,
}

/// Why a string is not a valid [`LockPattern`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PatternError {
    /// A star is not at the end.
    #[error("`*` must be the last character, where it matches any suffix")]
    InnerStar,
    /// No lock can have such a name.
    #[error(transparent)]
    Name(#[from] NameError),
}

impl FromStr for LockPattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let prefix = text.strip_suffix('*');
        let text = prefix.unwrap_or(text);
        if text.contains('*') {
            return Err(PatternError::InnerStar);
        }
        if !text.is_empty() || prefix.is_none() {
            LockName::new(text)?;
        }
        Ok(Self {
            text: text.to_owned(),
            is_prefix: prefix.is_some(),
        })
    }
}

impl fmt::Display for LockPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let star = if self.is_prefix { "*" } else { "" };
        write!(f, "{}{star}", self.text)
    }
}

impl LockPattern {
    /// Whether the pattern includes `name`.
    #[must_use]
    pub fn matches(&self, name: &LockName) -> bool {
        self.includes(name.as_str())
    }

    fn includes(&self, name: &str) -> bool {
        if self.is_prefix {
            name.starts_with(&self.text)
        } else {
            name == self.text
        }
    }
}

/// Several patterns, to which a name is compared quickly.
///
/// They are sorted, and none includes another. So only the last one that is not after a name can
/// include it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockPatterns(Vec<LockPattern>);

impl FromIterator<LockPattern> for LockPatterns {
    fn from_iter<I: IntoIterator<Item = LockPattern>>(patterns: I) -> Self {
        let mut patterns = Vec::from_iter(patterns);
        patterns.sort_unstable_by(|a, b| {
            let key = |pattern: &LockPattern| !pattern.is_prefix;
            a.text.cmp(&b.text).then(key(a).cmp(&key(b)))
        });
        patterns.dedup_by(|next, kept| kept.includes(&next.text));
        Self(patterns)
    }
}

impl LockPatterns {
    /// Whether one of the patterns includes `name`.
    #[must_use]
    pub fn matches(&self, name: &LockName) -> bool {
        let after = self
            .0
            .partition_point(|it| it.text.as_str() <= name.as_str());
        let last = after.checked_sub(1).map(|last| &self.0[last]);
        last.is_some_and(|pattern| pattern.matches(name))
    }

    /// The patterns, in their order.
    pub fn iter(&self) -> impl Iterator<Item = &LockPattern> {
        self.0.iter()
    }

    /// Whether they include every name.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.0.first().is_some_and(|first| first.includes(""))
    }

    /// An upper bound of their size on the wire, in bytes.
    #[must_use]
    pub fn max_encoded_bytes(&self) -> usize {
        let patterns = self.0.iter().map(|pattern| pattern.text.len() + 3);
        patterns.sum::<usize>() + 3
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pattern(text: &str) -> LockPattern {
        text.parse().expect(text)
    }

    fn name(text: &str) -> LockName {
        text.parse().expect("a name")
    }

    #[test]
    fn a_pattern_is_a_name_or_a_prefix() {
        for (text, included, excluded) in [
            (
                "app/*",
                &["app/", "app/a", "app/a/b"][..],
                &["app", "app2", "ap"][..],
            ),
            ("app*", &["app", "app2", "app/a"], &["ap", "xapp"]),
            ("app", &["app"], &["app/", "app2", "ap"]),
            ("*", &["app", "*", "é"], &[]),
        ] {
            let pattern = pattern(text);
            assert_eq!(pattern.to_string(), text);
            for included in included {
                assert!(
                    pattern.matches(&name(included)),
                    "{text} includes {included}"
                );
            }
            for excluded in excluded {
                assert!(
                    !pattern.matches(&name(excluded)),
                    "{text} excludes {excluded}"
                );
            }
        }
    }

    #[test]
    fn what_looks_like_a_glob_or_names_no_lock_is_refused() {
        let long = "x".repeat(LockName::MAX_BYTES + 1);
        let too_long = NameError::TooLong { bytes: long.len() };
        for (text, error) in [
            ("a*b", PatternError::InnerStar),
            ("a**", PatternError::InnerStar),
            ("", NameError::Empty.into()),
            (&long, too_long.into()),
            (&format!("{long}*"), too_long.into()),
        ] {
            assert_eq!(text.parse::<LockPattern>(), Err(error), "{text}");
        }
    }

    proptest! {
        #[test]
        fn several_patterns_include_what_any_of_them_does(
            patterns in prop::collection::vec("[ab]{0,3}\\*|[ab]{1,3}", 0..6),
            name in "[abc]{1,4}",
        ) {
            let name: LockName = name.parse().expect("a name");
            let patterns: Vec<_> = patterns.iter().map(|text| pattern(text)).collect();
            let is_any = patterns.iter().any(|pattern| pattern.matches(&name));
            prop_assert_eq!(LockPatterns::from_iter(patterns).matches(&name), is_any);
        }
    }
}
