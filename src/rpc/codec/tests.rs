use std::assert_matches;

use super::*;

type Requests = Codec<ClientMessage<String>, Response<String>>;

fn request(wait: Duration) -> Vec<u8> {
    let trace = ([0_u8; 16], 0_u64, 1_u32);
    postcard::to_vec(&(0_u32, wait, trace, 7_u64, "hello")).expect("it encodes")
}

fn decoded_wait(body: &[u8]) -> io::Result<Duration> {
    match ClientMessage::<String>::decode(body)? {
        ClientMessage::Request(request) => Ok(request
            .context
            .deadline
            .saturating_duration_since(Instant::now())),
        other => panic!("not a request: {other:?}"),
    }
}

#[test]
fn a_deadline_is_reduced_to_the_longest_wait() {
    let century = Duration::from_hours(100 * 365 * 24);
    let wait = decoded_wait(&request(century)).expect("it decodes");
    assert!(wait <= LONGEST_WAIT && wait > LONGEST_WAIT / 2, "{wait:?}");
    decoded_wait(&request(MAX_DECODED_WAIT)).expect("it decodes");
    let second = Duration::from_secs(1);
    assert!(decoded_wait(&request(second)).expect("it decodes") <= second);
}

#[test]
fn a_deadline_beyond_the_clock_is_an_error() {
    let almost_overflowing = Duration::from_secs(i64::MAX.unsigned_abs());
    for wait in [
        Duration::MAX,
        Duration::from_secs(u64::MAX),
        almost_overflowing,
        MAX_DECODED_WAIT + Duration::from_nanos(1),
    ] {
        let error = decoded_wait(&request(wait)).expect_err("an overflow");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{wait:?}");
    }
}

#[test]
fn a_duration_that_overflows_itself_is_an_error() {
    let frame = postcard::to_vec(&(0_u32, u64::MAX, u32::MAX)).expect("it encodes");
    let error = decoded_wait(&frame).expect_err("refused");
    assert!(error.to_string().contains("an invalid value"), "{error}");
}

#[test]
fn no_truncated_request_causes_a_panic() {
    let whole = request(Duration::from_secs(1));
    for length in 0..whole.len() {
        let error = decoded_wait(&whole[..length]).expect_err("refused");
        assert_eq!(error.to_string(), "the data ends too early", "{length}");
    }
}

#[test]
fn bytes_after_the_message_are_an_error() {
    let mut body = request(Duration::from_secs(1));
    body.push(0);
    let error = decoded_wait(&body).expect_err("refused");
    assert_eq!(error.to_string(), "bytes after the end of the message");
}

#[test]
fn a_malicious_length_reserves_no_memory() {
    let mut received = BytesMut::from(&[0, 0, 0xff, 0xff, 0][..]);
    let before = received.capacity();
    let decoded = Requests::new(64 * 1024).decode(&mut received);
    assert_matches!(decoded, Ok(None));
    assert_eq!(received.capacity(), before);
}

#[test]
fn the_maximum_size_of_a_frame_is_inclusive() {
    let body = request(Duration::from_secs(1));
    let head = u32::try_from(body.len())
        .expect("a small frame")
        .to_be_bytes();
    let frame = [&head[..], &body[..]].concat();
    let decode = |max| Requests::new(max).decode(&mut BytesMut::from(&frame[..]));
    assert_matches!(decode(body.len()), Ok(Some(_)));
    decode(body.len() - 1).expect_err("refused");
}

#[test]
fn a_message_that_is_too_large_leaves_earlier_ones_unchanged() {
    let answer = |text: String| Response {
        request_id: 1,
        message: Ok(text),
    };
    let mut outgoing = BytesMut::new();
    let mut codec = Requests::new(100);
    codec
        .encode(answer("small".into()), &mut outgoing)
        .expect("it fits");
    let before = outgoing.clone();
    codec
        .encode(answer("x".repeat(100)), &mut outgoing)
        .expect_err("too large");
    assert_eq!(outgoing, before);
}

#[test]
fn written_frames_can_be_larger_than_read_ones() {
    let answer = Response {
        request_id: 1,
        message: Ok("x".repeat(100)),
    };
    let mut codec = Requests::new(10);
    codec.write_up_to(200);
    let mut frame = BytesMut::new();
    codec.encode(answer, &mut frame).expect("it fits");
    codec.decode(&mut frame).expect_err("refused");
}
