//! The parameters of a request: in its query, and in its body as a form or as JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::num::NonZeroU32;
use std::time::Duration;

use hyper::header::CONTENT_TYPE;
use hyper::http::request::Parts;
use serde::de::{Deserializer as _, Error as _, MapAccess, Visitor};
use serde_json::Value;

use super::failure::Failure;
use crate::lockd::http::Body;
use crate::lockd::http::answer::JSON;
use crate::options;
use lockservice::inspect::LockMode;
use lockservice::internals::config::LONGEST_WAIT;
use lockservice::internals::service::AcquireAttributes;
use lockservice::types::{Lease, LockName};

const FORM: &str = "application/x-www-form-urlencoded";

/// The parameters that nobody has taken yet.
#[derive(Debug)]
pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(super) fn read(head: &Parts, body: Body) -> Result<Self, Failure> {
        let body = body.map_err(invalid)?;
        let kind = head.headers.get(CONTENT_TYPE);
        let kind = kind.map_or(FORM, |kind| kind.to_str().unwrap_or_default());
        Self::parse(head.uri.query().unwrap_or_default(), kind, &body)
    }

    fn parse(query: &str, content_type: &str, body: &[u8]) -> Result<Self, Failure> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let media_type = content_type.split(';').next().unwrap_or_default().trim();
        let is = |expected: &str| media_type.eq_ignore_ascii_case(expected);
        let mut pairs = form(query.as_bytes());
        pairs.extend(match body.trim_ascii_start().first() {
            None => Vec::new(),
            // `curl -d` sends the content type of a form even if the body is JSON.
            Some(b'{') if is(FORM) => json(body)?,
            Some(_) if is(FORM) => form(body),
            Some(_) if is(JSON) => json(body)?,
            Some(_) => return Err(invalid(format!("`Content-Type` must be {FORM} or {JSON}"))),
        });
        let mut parameters = BTreeMap::new();
        for (key, value) in pairs {
            if [&key, &value]
                .iter()
                .any(|it| it.contains(char::REPLACEMENT_CHARACTER))
            {
                return Err(invalid(format!("`{key}` must be UTF-8, without U+FFFD")));
            }
            if parameters.contains_key(&key) {
                return Err(invalid(format!("`{key}` must be given only once")));
            }
            parameters.insert(key, value);
        }
        Ok(Self(parameters))
    }

    /// Takes a parameter, if it is there.
    pub(super) fn take<T, E: Display>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Failure> {
        let value = self.0.remove(key);
        let parsed = value.map(|value| parse(&value)).transpose();
        parsed.map_err(|error| invalid(format!("invalid `{key}`: {error}")))
    }

    pub(super) fn lock(&mut self) -> Result<LockName, Failure> {
        let name = self.take("name", str::parse::<LockName>)?;
        name.ok_or_else(|| invalid("`name` is required"))
    }

    /// How long to wait; not at all by default.
    pub(super) fn wait(&mut self) -> Result<Duration, Failure> {
        let wait = self.take("wait", options::span)?.unwrap_or_default();
        if wait > LONGEST_WAIT {
            return Err(invalid("`wait` must be at most one hour"));
        }
        Ok(wait)
    }

    /// Takes the lease. It must be a whole number of seconds, so that any shell can compute when to
    /// renew it.
    pub(super) fn lease(&mut self) -> Result<Option<Lease>, Failure> {
        self.take("lease", |text| {
            let whole = options::span(text).ok().filter(|it| it.subsec_nanos() == 0);
            let lease = whole.and_then(|lease| Lease::new(lease).ok());
            lease.ok_or("it must be a whole number of seconds, from 1 second to 1 hour")
        })
    }

    pub(super) fn mode(&mut self) -> Result<LockMode, Failure> {
        let permits = self.take("permits", str::parse::<NonZeroU32>)?;
        let mode = self.take("mode", |mode| match mode {
            "exclusive" => Ok(LockMode::Exclusive),
            "shared" => Ok(LockMode::Shared),
            _ => Err("expected `exclusive` or `shared`"),
        })?;
        match (mode, permits) {
            (Some(_), Some(_)) => Err(invalid("`permits` conflicts with `mode`")),
            (None, Some(permits)) => Ok(LockMode::Permits(permits)),
            (mode, None) => Ok(mode.unwrap_or_default()),
        }
    }

    pub(super) fn attributes(&mut self, mode: LockMode) -> Result<AcquireAttributes, Failure> {
        let weight = self.take("weight", str::parse::<NonZeroU32>)?;
        if weight.is_some() && !matches!(mode, LockMode::Permits(_)) {
            return Err(invalid("`weight` requires `permits`"));
        }
        Ok(AcquireAttributes {
            weight: weight.unwrap_or(NonZeroU32::MIN),
            value: self.take("value", str::parse)?,
        })
    }

    /// The version that an observer knows. It may be empty, as in the first round of a loop.
    pub(super) fn version(&mut self) -> Result<Option<u64>, Failure> {
        let version = self.take("version", |text| match u64::from_str_radix(text, 16) {
            Err(_) if !text.is_empty() => Err("expected the `version` of an earlier response"),
            version => Ok(version.ok()),
        });
        version.map(Option::flatten)
    }

    /// Checks that nothing is left, such as a parameter that is misspelt.
    pub(super) fn end(&self) -> Result<(), Failure> {
        match self.0.keys().next() {
            Some(key) => Err(invalid(format!("unknown parameter `{key}`"))),
            None => Ok(()),
        }
    }
}

pub(super) fn invalid(why: impl Into<String>) -> Failure {
    Failure::Invalid(why.into())
}

/// Parses a form. A line end that is not percent-encoded comes from `echo` or an editor, and
/// would name another lock, so it separates parameters as `&` does.
fn form(text: &[u8]) -> Vec<(String, String)> {
    let lines = text.split(|byte| matches!(byte, b'\r' | b'\n'));
    lines
        .flat_map(|line| form_urlencoded::parse(line).into_owned())
        .collect()
}

fn json(text: &[u8]) -> Result<Vec<(String, String)>, Failure> {
    let mut json = serde_json::Deserializer::from_slice(text);
    let pairs = json.deserialize_map(Fields);
    let pairs = pairs.and_then(|pairs| json.end().map(|()| pairs));
    pairs.map_err(|error| invalid(format!("invalid JSON body: {error}")))
}

/// Reads the fields of an object as text. A map would silently drop a repeated one.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Vec<(String, String)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut pairs = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, Value>()? {
            match value {
                Value::Null => {}
                Value::String(text) => pairs.push((key, text)),
                Value::Number(number) => pairs.push((key, number.to_string())),
                Value::Bool(flag) if key == "poll" => pairs.push((key, flag.to_string())),
                _ => {
                    let why = format!("`{key}` must be a string or a number");
                    return Err(A::Error::custom(why));
                }
            }
        }
        Ok(pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_is_there_once_and_known() {
        let parse = |form: &str| Parameters::parse("wait=2s", FORM, form.as_bytes());
        let mut parameters = parse("name=a%2Fb+%25%C3%A4&permits=3").expect("a form");
        assert_eq!(parameters.lock().expect("a name").as_str(), "a/b %ä");
        assert_eq!(parameters.wait().expect("a time"), Duration::from_secs(2));
        let three = LockMode::Permits(NonZeroU32::new(3).expect("not zero"));
        assert_eq!(parameters.mode().expect("a mode"), three);
        assert!(parameters.end().is_ok());
        for wrong in ["wait=1s", "name=%ff"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        assert!(parse("names=a").expect("a form").lock().is_err());
        assert!(parse("names=a").expect("a form").end().is_err());
        for wrong in ["mode=both", "permits=0", "mode=shared&permits=2"] {
            assert!(parse(wrong).expect("a form").mode().is_err(), "{wrong}");
        }
    }
}
