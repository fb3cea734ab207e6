//! Bounds the age of a connection, which may have waited in the kernel's backlog.
//!
//! A server of a pair takes a new connection for proof that its network works (rule M15). But while
//! all slots are in use, or after a pause, it may accept connections that are older than an outage.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};

use lockservice::transport::Addr;

/// How often an idle listener notes that its backlog is empty. A connection can seem two ticks
/// older than it is.
const TICK: Duration = Duration::from_millis(50);

/// How often, at most, a backlog that is never empty is counted. A count can take milliseconds.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);

/// More connections than can wait at a listener: 16,384 each for IPv4 and IPv6.
const CAPACITY: usize = 40_000;

pub(super) struct Backlog {
    address: Addr,
    /// No waiting connection is older than this.
    since: Instant,
    /// When the backlog was counted, and how many more accepts take all of those connections.
    counted: Option<(Instant, usize)>,
}

impl Backlog {
    pub(super) fn new(address: Addr) -> Self {
        Self {
            address,
            since: Instant::now(),
            counted: None,
        }
    }

    /// Runs `accept`. Also returns the earliest time at which its connection can have been made.
    pub(super) async fn next<T, E>(
        &mut self,
        accept: impl Future<Output = Result<T, E>>,
    ) -> Result<(T, Instant), E> {
        // A task that has spent its budget would take a full backlog for an empty one.
        let mut accept = pin!(unconstrained(accept));
        let begun = Instant::now();
        if let Some(waiting) = accept.as_mut().now_or_never() {
            let accepted = (waiting?, self.since);
            self.count_down();
            return Ok(accepted);
        }
        self.since = begun;
        self.counted = None;
        loop {
            // Only the start of a tick counts: after a pause, Tokio may run timers before sockets.
            let begun = Instant::now();
            match timeout(TICK, &mut accept).await {
                Ok(accepted) => return Ok((accepted?, self.since)),
                Err(_) => self.since = begun,
            }
        }
    }

    /// Notes that a waiting connection was accepted. Those behind the counted ones are newer than
    /// the count, so a survivor has a contact even if its backlog is never empty.
    fn count_down(&mut self) {
        if let Some((_, waiting)) = &mut self.counted {
            *waiting -= 1;
        } else if self.since.elapsed() >= COUNT_INTERVAL {
            self.counted = Some((Instant::now(), count(&self.address).unwrap_or(CAPACITY)));
        }
        if let Some((at, _)) = self.counted.take_if(|(_, waiting)| *waiting == 0) {
            self.since = at;
        }
    }
}

/// How many accepts take all connections from the network that wait at `address`. Only Linux tells.
fn count(address: &Addr) -> Option<usize> {
    let Addr::Tcp(address) = address else {
        return Some(0);
    };
    let port: usize = address.rsplit_once(':')?.1.parse().ok()?;
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(File::open);
    let listeners = tables.into_iter().flatten().flat_map(|table| {
        // The listeners follow the heading, and precede all other sockets.
        let rows = BufReader::new(table).lines().skip(1);
        rows.map_while(|row| parse_listener(&row.ok()?))
    });
    let counts = listeners.filter_map(|(at, waiting)| (at == port).then_some(waiting));
    let counts: Vec<_> = counts.collect();
    // The sockets of a host name take turns, so new connections at one pass old ones at another.
    Some(counts.iter().max()? * counts.len())
}

/// Returns the port and the length of the backlog, if the `row` describes a listener.
fn parse_listener(row: &str) -> Option<(usize, usize)> {
    const LISTEN: &str = "0A";
    let fields: Vec<_> = row.split_whitespace().collect();
    let [_, local, _, LISTEN, queues, ..] = fields[..] else {
        return None;
    };
    let after_colon = |field: &str| usize::from_str_radix(field.split_once(':')?.1, 16).ok();
    after_colon(local).zip(after_colon(queues))
}

#[cfg(test)]
mod tests {
    use tokio::task::coop::consume_budget;
    use tokio::time::{advance, sleep};

    use super::*;

    const WAIT: Duration = Duration::from_secs(1);

    /// No table has a listener at port 0.
    fn uncountable() -> Backlog {
        Backlog::new(Addr::Tcp("127.0.0.1:0".to_owned()))
    }

    async fn age(backlog: &mut Backlog, accept: impl Future) -> Duration {
        let next = backlog.next(accept.map(Ok::<_, ()>)).await;
        next.expect("it is accepted").1.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_to_an_idle_listener_is_new() {
        assert!(age(&mut uncountable(), sleep(WAIT)).await <= WAIT / 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_after_a_pause_is_as_old_as_the_pause() {
        let accept = async {
            sleep(Duration::from_millis(1)).await;
            advance(WAIT).await;
            sleep(Duration::from_millis(1)).await;
        };
        assert!(age(&mut uncountable(), accept).await >= WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_count_connections_are_old_until_more_have_come_than_can_wait() {
        let mut backlog = uncountable();
        sleep(WAIT).await;
        let mut ages = Vec::new();
        for _ in 0..3 * 16_384 {
            ages.push(age(&mut backlog, consume_budget()).await);
        }
        assert_eq!(ages[2 * 16_384], WAIT);
        assert_eq!(ages.last(), Some(&Duration::ZERO));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(start_paused = true)]
    async fn connections_behind_the_counted_ones_are_new() {
        use std::net::{TcpListener, TcpStream};

        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let connect = || TcpStream::connect(address).expect("it listens");
        let mut backlog = Backlog::new(address.into());
        let mut clients: Vec<_> = (0..20).map(|_| connect()).collect();
        sleep(WAIT).await;
        for expected in [WAIT; 20].into_iter().chain([Duration::ZERO]) {
            let accept = async { listener.accept().expect("one waits") };
            assert_eq!(age(&mut backlog, accept).await, expected);
            clients.push(connect());
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_count_covers_the_turns_of_a_second_socket() {
        use std::net::{TcpListener, TcpStream};

        let first = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = first.local_addr().expect("it is bound");
        let _second = TcpListener::bind(("127.0.0.2", address.port())).expect("it is free");
        let _clients = [(); 3].map(|()| TcpStream::connect(address).expect("it listens"));
        assert_eq!(count(&address.into()), Some(6));
    }
}
