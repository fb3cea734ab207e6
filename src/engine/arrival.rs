//! What a request's arrival says about the network between its client and this server.

/// The signs by which a server of a pair tells whether clients still reach it. `I` is an instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Arrival<I> {
    /// The client has received something that this server sent at about this time or later: its
    /// part of the handshake, the previous response on an HTTP connection, a refusal, or an
    /// acknowledgement of TCP.
    pub(crate) last_heard: Option<I>,
    /// When the HTTP request arrived, if the gateway sends this request as one of its steps.
    pub(crate) http_request: Option<I>,
    /// The client is on another host, so the request has crossed this server's network.
    pub(crate) is_remote: bool,
    /// The request is about a ticket. Its client's id says so, until the server overwrites that.
    pub(crate) is_for_ticket: bool,
}

impl<I> Arrival<I> {
    pub(crate) const UNKNOWN: Self = Self {
        last_heard: None,
        http_request: None,
        is_remote: false,
        is_for_ticket: false,
    };

    /// Converts the times to another clock.
    pub(super) fn map<J>(self, convert: impl Fn(I) -> J) -> Arrival<J> {
        Arrival {
            last_heard: self.last_heard.map(&convert),
            http_request: self.http_request.map(&convert),
            is_remote: self.is_remote,
            is_for_ticket: self.is_for_ticket,
        }
    }
}
