//! Infers from the requests on a connection that its client still receives what this server sends.
//!
//! A server of a pair needs to know that when its peer is silent (rule M15): a link that carries
//! only incoming packets delivers requests too. The protocol has no ping, so two signs stand in:
//!
//! - The client repeats a request that the server has told it to repeat.
//! - A request arrives long after another one. TCP sends no new data once the earlier data has
//!   gone unacknowledged for a retransmission timeout.
//!
//! A mere further call is no sign. The client may have given up the earlier one, or may have its
//! answer from the other server.

use std::hash::BuildHasher as _;
use std::time::Duration;

use foldhash::fast::FixedState;
use tokio::time::Instant;

use crate::engine::Arrival;
use crate::service::Request;
use crate::types::ClientId;

/// For how long TCP may go on sending new data without an acknowledgement. The retransmission
/// timeout is about 200 ms on a LAN, and 1 s before the first measurement.
const UNACKNOWLEDGED_SENDING: Duration = Duration::from_secs(2);

/// What is known of the path from this server to the client of one connection.
#[derive(Debug)]
pub(super) struct ReturnPath {
    arrival: Arrival<Instant>,
    /// When a request arrived that a much later one will show to have been acknowledged.
    earlier: Option<Instant>,
    /// The first recent request that the client was told to repeat, and when.
    refused: Option<(RequestHash, Instant)>,
}

/// Recognizes the repetition of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestHash(u64);

impl RequestHash {
    pub(super) fn of(request: &Request) -> Self {
        Self(FixedState::default().hash_one(request))
    }
}

impl ReturnPath {
    pub(super) const fn new(arrival: Arrival<Instant>) -> Self {
        Self {
            arrival,
            earlier: None,
            refused: None,
        }
    }

    /// Notes that `requests` have arrived, and returns what they prove.
    pub(super) fn note_requests(&mut self, now: Instant, requests: &[Request]) -> Arrival<Instant> {
        // The steps of an HTTP request come from the gateway, and cross no network.
        if self.arrival.http_request.is_some() {
            return self.arrival;
        }
        let is_repeated = |hash| requests.iter().any(|it| RequestHash::of(it) == hash);
        if let Some((_, at)) = self.refused.take_if(|(hash, _)| is_repeated(*hash)) {
            self.note_heard(at);
        }
        let earlier = *self.earlier.get_or_insert(now);
        if now - earlier >= UNACKNOWLEDGED_SENDING {
            self.note_heard(earlier);
            self.earlier = Some(now);
        }
        // A request that was given up must make room for one that its client does repeat.
        self.refused
            .take_if(|(_, at)| now - *at >= UNACKNOWLEDGED_SENDING);
        // A ticket's renewal never shares a batch.
        let client = requests.first().and_then(Request::client);
        Arrival {
            is_for_ticket: client.and_then(ClientId::lease).is_some(),
            ..self.arrival
        }
    }

    /// Notes that the client was told to repeat a request. Only the first one is kept, or each of
    /// two concurrent requests would displace the other before its repetition.
    pub(super) fn note_refusal(&mut self, now: Instant, request: RequestHash) {
        self.refused.get_or_insert((request, now));
    }

    fn note_heard(&mut self, at: Instant) {
        self.arrival.last_heard = self.arrival.last_heard.max(Some(at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Lease, LockName, Seq, SessionId};

    fn request(name: &str) -> Request {
        let name = LockName::new(name).expect("a good name");
        Request::IsHeld { name }
    }

    /// Refuses each request, which arrives at its time in milliseconds. Returns, for each, when its
    /// client has last heard the server.
    fn heard<const N: usize>(is_http: bool, requests: [(u64, &str); N]) -> [Option<u128>; N] {
        let start = Instant::now();
        let mut path = ReturnPath::new(Arrival {
            http_request: is_http.then_some(start),
            ..Arrival::UNKNOWN
        });
        requests.map(|(millis, name)| {
            let now = start + Duration::from_millis(millis);
            let arrival = path.note_requests(now, &[request(name)]);
            path.note_refusal(now, RequestHash::of(&request(name)));
            arrival.last_heard.map(|it| (it - start).as_millis())
        })
    }

    #[test]
    fn a_repetition_shows_that_its_refusal_was_heard_but_another_request_does_not() {
        let requests = [(1, "x"), (2, "y"), (3, "x"), (4, "z")];
        assert_eq!(heard(false, requests), [None, None, Some(1), Some(1)]);
    }

    #[test]
    fn a_much_later_request_shows_that_an_earlier_one_was_acknowledged() {
        let requests = [(0, "x"), (1_999, "y"), (2_000, "z"), (2_001, "z")];
        assert_eq!(heard(false, requests), [None, None, Some(0), Some(2_000)]);
    }

    #[test]
    fn a_fresh_refusal_is_remembered_at_any_phase_of_a_busy_connection() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut path = ReturnPath::new(Arrival::UNKNOWN);
        path.note_requests(at(0), &[request("x")]);
        path.note_refusal(at(1_990), RequestHash::of(&request("x")));
        path.note_requests(at(2_000), &[request("y")]);
        let repeated = path.note_requests(at(2_010), &[request("x")]);
        assert_eq!(repeated.last_heard, Some(at(1_990)));
    }

    #[test]
    fn the_renewal_of_a_ticket_is_told_from_the_reconciliation_of_a_clerk() {
        let ticket = ClientId::of_ticket(Lease::try_from(3_000).expect("a lease"));
        for client in [ticket, ClientId::of_clerk()] {
            let holdings = Request::Holdings {
                client,
                session: SessionId(1),
                from: Seq(0),
            };
            let mut path = ReturnPath::new(Arrival::UNKNOWN);
            let arrival = path.note_requests(Instant::now(), &[holdings]);
            assert_eq!(arrival.is_for_ticket, client == ticket);
        }
    }

    #[test]
    fn the_steps_of_an_http_request_show_nothing() {
        assert_eq!(heard(true, [(0, "x"), (1, "x"), (5_000, "y")]), [None; 3]);
    }
}
