//! Finds the rules that look like an exception to a wider rule. Rules add up, so they are none.

use std::collections::HashMap;
use std::fmt;

use super::Rule;

/// A rule that grants less than a wider one of its role, and nothing more.
pub(super) struct Ineffective<'a> {
    rule: &'a Rule,
    wider: &'a Rule,
}

impl fmt::Display for Ineffective<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wider = &self.wider.pattern;
        write!(
            f,
            "{} has no effect: rules add up, and \"{wider}\" in line {} grants more for the same \
             names. To withhold a right, replace \"{wider}\" by the prefixes that should have it",
            self.rule, self.wider.line
        )
    }
}

/// Returns the ineffective ones among the `rules` of one role.
pub(super) fn find(rules: &[Rule]) -> Vec<Ineffective<'_>> {
    let patterns: Vec<_> = rules.iter().map(|it| it.pattern.to_string()).collect();
    let by_prefix: HashMap<_, _> = patterns
        .iter()
        .zip(rules)
        .filter_map(|(pattern, rule)| Some((pattern.strip_suffix('*')?, rule)))
        .collect();
    let includes = |all: &Rule, some: &Rule| some.rights.iter().all(|it| all.rights.contains(it));
    let check = |(pattern, rule): (&String, _)| {
        let prefixes = (0..=pattern.len()).filter_map(|length| pattern.get(..length));
        let mut covering = prefixes.filter_map(|it| by_prefix.get(it).copied());
        let wider = covering.find(|it| includes(it, rule) && !includes(rule, it))?;
        Some(Ineffective { rule, wider })
    };
    patterns.iter().zip(rules).filter_map(check).collect()
}
