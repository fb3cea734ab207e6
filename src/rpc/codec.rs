//! Encodes each message as a frame: four bytes of length, big-endian, then the message in postcard.
//!
//! A length reserves no memory; only the bytes that arrive take any.
//!
//! A request carries its caller's deadline. tarpc panics when it decodes one that overflows the
//! clock, and its timer wheel panics at about two years. A malicious client must not cause a panic,
//! so neither reaches tarpc: the first closes the connection with an error, and the second is
//! reduced to [`LONGEST_WAIT`].

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::io;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, BytesMut};
use postcard::ser_flavors::Flavor;
use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::{ClientMessage, Response};
use tokio_util::codec::{Decoder, Encoder};

use crate::config::LONGEST_WAIT;

const HEAD_BYTES: usize = 4;

/// The longest time until a deadline that tarpc can decode at any time: half of the clock's range.
const MAX_DECODED_WAIT: Duration = Duration::from_secs(1 << 62);

/// A message that can be received.
pub trait Incoming: Sized {
    /// Decodes a whole frame.
    ///
    /// # Errors
    ///
    /// If the frame is not exactly one message.
    fn decode(frame: &[u8]) -> io::Result<Self>;
}

impl<Resp: DeserializeOwned> Incoming for Response<Resp> {
    fn decode(frame: &[u8]) -> io::Result<Self> {
        decode_whole(frame)
    }
}

impl<Req: DeserializeOwned> Incoming for ClientMessage<Req> {
    fn decode(frame: &[u8]) -> io::Result<Self> {
        let wait = wait_of(frame)?;
        let mut message = decode_whole(frame)?;
        if let Self::Request(request) = &mut message
            && wait > LONGEST_WAIT
        {
            request.context.deadline = Instant::now() + LONGEST_WAIT;
        }
        Ok(message)
    }
}

/// Returns how long the caller of a request waits at most; zero for another message. tarpc encodes
/// the variant of a [`ClientMessage`] first, and then, for a request, the time until its deadline.
fn wait_of(frame: &[u8]) -> io::Result<Duration> {
    const REQUEST: u32 = 0;
    let (variant, rest) = postcard::take_from_bytes::<u32>(frame).map_err(malformed)?;
    if variant != REQUEST {
        return Ok(Duration::ZERO);
    }
    let (wait, _) = postcard::take_from_bytes::<Duration>(rest).map_err(malformed)?;
    if wait > MAX_DECODED_WAIT {
        return Err(invalid("a deadline that overflows the clock"));
    }
    Ok(wait)
}

fn decode_whole<T: DeserializeOwned>(frame: &[u8]) -> io::Result<T> {
    postcard::from_bytes_exact(frame).map_err(malformed)
}

/// Says why bytes cannot be decoded. postcard's own messages are only the names of its variants.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(crate) fn malformed(error: DeserializerError<UnexpectedEnd, Infallible>) -> io::Error {
    match error {
        DeserializerError::Decode(DecodeError::Pop(_)) => invalid("the data ends too early"),
        DeserializerError::TrailingBytes => invalid("bytes after the end of the message"),
        _ => invalid("the data has an invalid value"),
    }
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Decodes `In` and encodes `Out`.
pub(super) struct Codec<In, Out> {
    max_incoming_bytes: usize,
    max_outgoing_bytes: usize,
    messages: PhantomData<fn(Out) -> In>,
}

impl<In, Out> Codec<In, Out> {
    pub(super) const fn new(max_frame_bytes: usize) -> Self {
        Self {
            max_incoming_bytes: max_frame_bytes,
            max_outgoing_bytes: max_frame_bytes,
            messages: PhantomData,
        }
    }

    pub(super) const fn write_up_to(&mut self, max_frame_bytes: usize) {
        self.max_outgoing_bytes = max_frame_bytes;
    }
}

fn check_length(bytes: usize, max: usize) -> io::Result<()> {
    if bytes <= max {
        return Ok(());
    }
    Err(invalid(format!(
        "a frame has {bytes} bytes, but at most {max} are allowed"
    )))
}

impl<In: Incoming, Out> Decoder for Codec<In, Out> {
    type Item = In;
    type Error = io::Error;

    fn decode(&mut self, received: &mut BytesMut) -> io::Result<Option<In>> {
        let Some((&head, body)) = received.split_first_chunk::<HEAD_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(head)).map_err(invalid)?;
        check_length(length, self.max_incoming_bytes)?;
        let Some(frame) = body.get(..length) else {
            return Ok(None);
        };
        let message = In::decode(frame)?;
        received.advance(HEAD_BYTES + length);
        Ok(Some(message))
    }
}

impl<In, Out: Serialize> Encoder<Out> for Codec<In, Out> {
    type Error = io::Error;

    /// If the message cannot be sent, leaves `outgoing` unchanged, so the connection stays usable.
    fn encode(&mut self, message: Out, outgoing: &mut BytesMut) -> io::Result<()> {
        let start = outgoing.len();
        outgoing.put_bytes(0, HEAD_BYTES);
        let encoded = postcard::serialize_with_flavor(&message, Append(outgoing)).map_err(invalid);
        let length = outgoing.len() - start - HEAD_BYTES;
        if let Err(error) = encoded.and_then(|()| check_length(length, self.max_outgoing_bytes)) {
            outgoing.truncate(start);
            return Err(error);
        }
        let head = u32::try_from(length).map_err(invalid)?.to_be_bytes();
        outgoing[start..start + HEAD_BYTES].copy_from_slice(&head);
        Ok(())
    }
}

/// Lets postcard append to a buffer. `postcard::to_extend` would copy each text byte by byte.
struct Append<'a>(&'a mut BytesMut);

impl Flavor for Append<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}
