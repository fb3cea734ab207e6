//! Limits the free text of a request, a prefix or a reason, so that the request fits a frame.
//!
//! A server closes a connection that sends an oversized frame, which would fail all calls of the
//! clerk. The types of names and values enforce their own limits.

use std::borrow::Cow;

use super::error::TooLongError;
use crate::config::MAX_REQUEST_BYTES;
use crate::types::LockName;

/// The most bytes that tarpc and the ids add to the name and the reason of a break.
const BREAK_OVERHEAD_BYTES: usize = 112;

/// Replaces the end of a reason that does not fit.
const CUT: char = '…';

const _: () = assert!(
    TooLongError::MAX_BYTES >= MAX_REQUEST_BYTES,
    "released clerks could send any text that fits into a frame"
);

/// Returns the part of `prefix` to send. One that is longer than any name matches none, and so
/// does its beginning.
pub(super) fn sent_prefix(prefix: &str) -> Result<&str, TooLongError> {
    TooLongError::check("prefix", prefix)?;
    Ok(&prefix[..prefix.ceil_char_boundary(LockName::MAX_BYTES + 1)])
}

/// Returns as much of `reason` as fits into a frame beside `name`.
pub(super) fn sent_reason<'a>(
    name: &LockName,
    reason: &'a str,
) -> Result<Cow<'a, str>, TooLongError> {
    TooLongError::check("reason", reason)?;
    let room = MAX_REQUEST_BYTES - BREAK_OVERHEAD_BYTES - name.as_str().len();
    if reason.len() <= room {
        return Ok(reason.into());
    }
    let kept = &reason[..reason.floor_char_boundary(room - CUT.len_utf8())];
    Ok(format!("{kept}{CUT}").into())
}

#[cfg(test)]
mod tests {
    use postcard::serialized_size;
    use tarpc::ClientMessage;

    use super::*;
    use crate::rpc::without_deadline;
    use crate::service::{CallId, LockServiceRequest, Request};
    use crate::types::{ClientId, Seq, SessionId, Token};

    #[test]
    fn a_reason_is_cut_only_where_it_does_not_fit() {
        let name = LockName::new("four").expect("a name");
        let fits = "x".repeat(3_980);
        assert_eq!(sent_reason(&name, &fits).as_deref(), Ok(&*fits));
        let cut = "x".repeat(3_977) + "…";
        assert_eq!(sent_reason(&name, &(fits + "x")).as_deref(), Ok(&*cut));
    }

    #[test]
    fn the_longest_break_fits_into_a_frame() {
        let name = LockName::new("x".repeat(LockName::MAX_BYTES)).expect("a name");
        let reason = "x".repeat(TooLongError::MAX_BYTES);
        let request = Request::Break {
            id: CallId {
                client: ClientId::from_u128(u128::MAX),
                session: SessionId(u64::MAX),
                seq: Seq(u64::MAX),
                first_incomplete: Seq(u64::MAX),
            },
            reason: sent_reason(&name, &reason).expect("short").into_owned(),
            name,
            token: Token::new(u64::MAX),
            address: None,
        };
        let mut context = without_deadline();
        context.trace_context.trace_id = u128::MAX.into();
        context.trace_context.span_id = u64::MAX.into();
        let message = ClientMessage::Request(tarpc::Request {
            context,
            id: u64::MAX,
            message: LockServiceRequest::Batch {
                requests: vec![request],
            },
        });
        let bytes = serialized_size(&message).expect("it encodes");
        assert!(bytes <= MAX_REQUEST_BYTES, "{bytes}");
    }
}
