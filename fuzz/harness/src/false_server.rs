//! A false server: it listens at server B's address, and answers what the input says.

use arbitrary::Arbitrary;
use lockservice::clerk::Refusal;
use lockservice::internals::engine::pair::protocol::{FrameAnswer, ReplicationResponse};
use lockservice::internals::rpc::{accept, greet};
use lockservice::protocol::Opened;
use lockservice::service::Answer;
use lockservice::transport::{Listener, Stream};
use lockservice::types::{ServerId, View};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::message::{AnyOp, AnyPeerState, AnySession, AnyView, Known, encode, frame};

/// An answer of a false server.
#[derive(Debug, Arbitrary)]
pub(crate) enum FalseAnswer {
    PeerState(AnyPeerState),
    Ack(AnyOp),
    HigherView(AnyView),
    Closed,
    PeerTimeout(u16),
    Relayed(bool),
    Opened(AnySession),
    Interrupted,
    Bytes(Vec<u8>),
    Disconnect,
    Silence,
}

/// Answers one connection after the other until no answers are left.
pub(crate) async fn answer(mut listener: Listener, known: &Known, answers: Vec<FalseAnswer>) {
    let mut answers = answers.into_iter();
    while let Ok((mut stream, _)) = listener.accept().await {
        if greet(&mut stream).await.is_err() || accept(&mut stream).await.is_err() {
            continue;
        }
        while let Some(number) = next_request(&mut stream).await {
            let Some(answer) = answers.next() else { return };
            let Some(bytes) = answer.bytes(number, known) else {
                break;
            };
            if stream.write_all(&bytes).await.is_err() {
                break;
            }
        }
    }
}

/// Reads the id of the next request.
async fn next_request(stream: &mut Stream) -> Option<u64> {
    type Head = (u32, Duration, ([u8; 16], u64, u32), u64);
    let length = stream.read_u32().await.ok()?;
    let mut body = vec![0; usize::try_from(length).ok()?];
    stream.read_exact(&mut body).await.ok()?;
    let (head, _) = postcard::take_from_bytes::<Head>(&body).ok()?;
    Some(head.3)
}

impl FalseAnswer {
    /// Encodes the answer. `None` closes the connection.
    fn bytes(&self, number: u64, known: &Known) -> Option<Vec<u8>> {
        let answer = |answer: &ReplicationResponse| {
            let ok: Result<&ReplicationResponse, ()> = Ok(answer);
            Some(frame(&encode(&(number, ok))))
        };
        let append = |is: FrameAnswer| answer(&ReplicationResponse::Append(is));
        let relay = |is: Result<Answer, Refusal>| answer(&ReplicationResponse::Relay(is));
        match self {
            Self::PeerState(state) => answer(&ReplicationResponse::ProbeServed((
                state.peer_info(known),
                None,
            ))),
            Self::Ack(op) => append(FrameAnswer::Ack {
                op: op.number(known),
            }),
            Self::HigherView(view) => append(FrameAnswer::HigherView {
                view: view.view(known),
            }),
            Self::Closed => append(FrameAnswer::Closed),
            Self::PeerTimeout(millis) => append(FrameAnswer::PeerTimeout {
                theirs: Duration::from_millis(u64::from(*millis)),
            }),
            Self::Relayed(granted) => relay(Ok(Answer::Call(*granted))),
            Self::Opened(session) => relay(Ok(Answer::Opened(Opened {
                session: session.number(known),
                time_to_live: Duration::from_secs(1),
                inside: Vec::new(),
                view: View::first(ServerId::A),
            }))),
            Self::Interrupted => relay(Err(Refusal::Interrupted)),
            Self::Bytes(bytes) => Some(frame(bytes)),
            Self::Disconnect => None,
            Self::Silence => Some(Vec::new()),
        }
    }
}
