use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::task::JoinHandle;

use super::super::answer::empty;
use super::super::slots::Slots;
use super::*;

const REQUEST: &[u8] = b"POST / HTTP/1.1\r\n\r\n";

/// Answers `/wait` after its longest time, and all else at once.
struct Empty;

impl Site for Empty {
    const LONGEST_ANSWER: Duration = Duration::from_mins(5);

    type Connection = ();

    async fn started(&self) {}

    fn max_connections(&self) -> usize {
        1
    }

    fn connect(&self, _: &Stream, _: String, _: Instant) -> Option<()> {
        Some(())
    }

    async fn answer(&self, (): &(), request: Request<Body>) -> Answer {
        if request.uri() == "/wait" {
            sleep(Self::LONGEST_ANSWER).await;
        }
        empty()
    }
}

/// Returns the client's end, and the task that serves the other one.
async fn connect() -> (DuplexStream, JoinHandle<()>) {
    let (client, server) = duplex(1_024);
    let slot = Slots::new(1).take().await;
    let serving = async move {
        let stream = Stream::new(server);
        answer_all(stream, String::new(), Instant::now(), &Empty, &slot).await;
    };
    (client, tokio::spawn(serving))
}

/// Sends a request, and returns whether its response keeps the connection.
async fn is_kept_after(client: &mut DuplexStream, request: &[u8]) -> bool {
    client.write_all(request).await.expect("it is open");
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(client.read_u8().await.expect("it answers"));
    }
    !String::from_utf8_lossy(&response).contains("connection: close")
}

/// Waits until the server closes the connection, and returns how many seconds that took.
async fn seconds_until_closed(serving: JoinHandle<()>) -> u64 {
    let begun = Instant::now();
    let ended = timeout(Duration::from_hours(1), serving).await;
    ended.expect("it ends").expect("no panic");
    begun.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn an_old_connection_ends_only_after_a_response_that_says_so() {
    for (pause, last_at) in [(1, 60), (10, 60), (30, 60), (59, 118), (60, 60), (619, 619)] {
        let (mut client, serving) = connect().await;
        let opened = Instant::now();
        while is_kept_after(&mut client, REQUEST).await {
            assert!(opened.elapsed().as_secs() < last_at);
            sleep(Duration::from_secs(pause)).await;
        }
        assert_eq!(opened.elapsed().as_secs(), last_at);
        assert_eq!(seconds_until_closed(serving).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_request_has_30_seconds_and_a_later_one_620() {
    for sent in [&b""[..], b"POST / HTTP/1.1\r\n"] {
        let (mut client, serving) = connect().await;
        client.write_all(sent).await.expect("it is open");
        assert_eq!(seconds_until_closed(serving).await, 30);

        let (mut client, serving) = connect().await;
        assert!(is_kept_after(&mut client, REQUEST).await);
        client.write_all(sent).await.expect("it is open");
        assert_eq!(seconds_until_closed(serving).await, 620);
    }
}

#[tokio::test(start_paused = true)]
async fn the_longest_answer_arrives_after_the_longest_pause() {
    let (mut client, _serving) = connect().await;
    assert!(is_kept_after(&mut client, REQUEST).await);
    sleep(Duration::from_secs(59)).await;
    assert!(is_kept_after(&mut client, REQUEST).await);
    sleep(Duration::from_secs(619)).await;
    assert!(!is_kept_after(&mut client, b"POST /wait HTTP/1.1\r\n\r\n").await);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_no_responses_does_not_stay_for_ever() {
    let (mut client, serving) = connect().await;
    let requests = REQUEST.repeat(50);
    client.write_all(&requests).await.expect("it is open");
    assert!(seconds_until_closed(serving).await < 20 * 60);
}
