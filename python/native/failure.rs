//! Chooses the Python exception for an error of the clerk.

use std::fmt::Display;

use lockservice::clerk::{OnceError, TicketError};
use lockservice::{AcquireError, ConnectError, Error, InspectError, ReleaseError, Unavailable};
use pyo3::prelude::*;

/// An exception as plain data, which any thread may create.
pub(crate) struct Failure {
    /// The name of a class in `_errors.py`.
    class: &'static str,
    message: String,
    may_have_happened: bool,
}

impl Failure {
    pub(crate) fn new(class: &'static str, message: impl Display) -> Self {
        Self {
            class,
            message: message.to_string(),
            may_have_happened: class == "LockLost",
        }
    }

    /// Names the lock, if its name is known.
    pub(crate) fn about(mut self, name: &str) -> Self {
        if !name.is_empty() {
            self.message = format!("{name:?}: {}", self.message);
        }
        self
    }

    pub(crate) fn inherited() -> Self {
        Self::new("LockLost", "it belongs to the process that forked this one")
    }
}

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        let mut failure = Self::new(class_of(&error), reworded(&error.to_string()));
        failure.may_have_happened |= error.may_have_happened();
        failure
    }
}

/// Says "client" for "clerk", as the Python manual does. Quoted names stay as they are.
pub(crate) fn reworded(message: &str) -> String {
    let (quoted, rest) = message.split_at(message.rfind('"').unwrap_or(0));
    let rest = rest.replace("the clerk ", "the client ");
    quoted.to_owned() + &rest.replace(" same clerk", " same client")
}

fn class_of(error: &Error) -> &'static str {
    use AcquireError::{InvalidLease, InvalidName, InvalidValue, InvalidWeight, NoNames};
    use OnceError::{
        EmptyKey, InvalidPeriod, InvalidRemember, NoRemember, NotRecorded, RecordHeld, TooLong,
    };
    match error {
        Error::Once(OnceError::Acquire(error)) => class_of(&error.clone().into()),
        Error::Once(NotRecorded(_) | RecordHeld(_)) => "NotRecorded",
        _ if matches!(error.unavailable(), Some(Unavailable::Denied(_))) => "AccessDenied",
        _ if error.unavailable().is_some() => "Unavailable",
        Error::Acquire(AcquireError::SessionLost) => "Unavailable",
        Error::Acquire(AcquireError::TimedOut { .. }) => "LockTimeout",
        Error::Acquire(AcquireError::Closed)
        | Error::Inspect(InspectError::Closed)
        | Error::Ticket(TicketError::Closed) => "ClientClosed",
        Error::Lost(_)
        | Error::Acquire(AcquireError::HeldTooLong)
        | Error::Once(OnceError::Lost(_))
        | Error::Release(ReleaseError::NotHeld | ReleaseError::Lost(_))
        | Error::Ticket(TicketError::Ended | TicketError::Broken) => "LockLost",
        Error::Acquire(
            InvalidLease(_)
            | InvalidName(_)
            | InvalidValue(_)
            | InvalidWeight { .. }
            | NoNames
            | AcquireError::ZeroAtMost,
        )
        | Error::Connect(ConnectError::InvalidLease(_) | ConnectError::InvalidName(_))
        | Error::Env(_)
        | Error::Inspect(InspectError::InvalidName(_))
        | Error::Once(
            EmptyKey | InvalidPeriod(_) | InvalidRemember(_) | NoRemember | TooLong { .. },
        )
        | Error::Release(ReleaseError::InvalidValue(_))
        | Error::Ticket(TicketError::SeveralLocks) => "InvalidArgument",
        _ => "LockError",
    }
}

/// The conversion attaches to the interpreter, so it must run on a Python thread.
impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        let exception = |py: Python<'_>| {
            let class = py.import("lockservice._errors")?.getattr(failure.class)?;
            let exception = class.call1((failure.message,))?;
            exception.setattr("may_have_happened", failure.may_have_happened)?;
            // Unlike `from_value`, `from_type` makes Python set the exception's `__context__`.
            Ok(Self::from_type(class.cast_into()?, exception.unbind()))
        };
        Python::attach(exception).unwrap_or_else(|error: Self| error)
    }
}
