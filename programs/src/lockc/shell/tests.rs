use std::assert_matches;
use std::collections::BTreeSet;
use std::convert::Infallible;

use super::input::MAX_LINE_BYTES;
use super::*;
use lockservice::internals::service::Verb;

/// The answers to `input`, of a shell that locks in memory.
async fn answers(input: &[u8]) -> String {
    let mut held = BTreeSet::new();
    answers_of(input, async |command: ShellCommand| {
        Ok::<_, &str>(match command {
            ShellCommand::Call(Verb::Lock, name) => held.insert(name),
            ShellCommand::Call(Verb::Unlock, name) => held.remove(&name),
            _ => return Err("it has no sessions"),
        })
    })
    .await
}

/// All answers to `input`.
async fn answers_of<E: fmt::Display>(
    input: &[u8],
    execute: impl AsyncFnMut(ShellCommand) -> Result<bool, E>,
) -> String {
    let mut output = String::new();
    let write = async |answer: String| {
        output.push_str(&answer);
        Ok(())
    };
    let ended = run(input, write, execute).await;
    ended.expect("memory can be read and written");
    output
}

#[tokio::test]
async fn every_command_is_answered_in_order_with_one_line() {
    assert_eq!(
        answers(b"lock a\nlock a\nunlock a\n\n  \nunlock a\nlock b").await,
        "true\nfalse\ntrue\nfalse\ntrue\n"
    );
}

#[tokio::test]
async fn a_bad_line_is_answered_and_does_not_end_the_shell() {
    let mut input = b"what?\nlock \xff\nlock ".to_vec();
    input.extend(vec![b'x'; 3 * MAX_LINE_BYTES]);
    input.extend(b"\nlock a\n");
    let answers = answers(&input).await;
    let lines: Vec<_> = answers.lines().collect();
    assert_eq!(lines.len(), 4, "{answers}");
    assert!(lines[0].starts_with("error: unknown command `what?`"));
    assert!(lines[1].starts_with("error: the line is not UTF-8"));
    assert!(lines[2].starts_with("error: the line has more than"));
    assert_eq!(lines[3], "true");
}

#[tokio::test]
async fn input_is_the_same_however_an_editor_has_saved_it() {
    // In UTF-16, U+010A and U+0A00 each contain the byte of a line feed.
    let plain = "lock \u{10a}\u{a00}\nlock \u{10a}\u{a00}\nunlock \u{10a}\u{a00}";
    let marked = format!("\u{feff}{plain}");
    let joined = marked.replace('\n', "\r\n\u{feff}");
    for text in [plain, &marked, &joined] {
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        let all: [Vec<u8>; 3] = [
            text.into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for input in all {
            assert_eq!(answers(&input).await, "true\nfalse\ntrue\n", "{input:?}");
        }
    }
}

#[tokio::test]
async fn input_that_would_be_misread_is_refused_with_its_cause() {
    let utf32 = |unit: fn(u32) -> [u8; 4]| {
        let units = "\u{feff}lock a".chars().map(u32::from);
        units.flat_map(unit).collect()
    };
    let all: [(Vec<u8>, _); 5] = [
        (b"lock a\rlock b\r".into(), "must end with LF or CRLF"),
        (b"lock \xe9".into(), "save the input as UTF-8"),
        (b"l\0o\0c\0k\0 \0a\0b".into(), "save the input as UTF-8"),
        (utf32(u32::to_le_bytes), "save the input as UTF-8"),
        (utf32(u32::to_be_bytes), "save the input as UTF-8"),
    ];
    for (input, cause) in all {
        let answers = answers(&input).await;
        assert!(answers.contains(cause), "{answers}");
        assert_eq!(answers.lines().count(), 1, "{answers}");
    }
}

#[tokio::test]
async fn the_first_end_of_the_input_ends_the_shell_as_at_a_terminal() {
    // Like a terminal, a file that grows returns more data after it has reported its end.
    let file = tempfile::NamedTempFile::new().expect("a file");
    let reader = Blocking(file.reopen().expect("it exists"));
    let lines = Lines::begin(tokio::io::BufReader::new(reader)).await;
    std::fs::write(&file, "lock a\n").expect("it is ours");
    let line = lines.expect("it is read").next().await;
    assert_eq!(line.expect("it is read"), None);
}

struct Blocking(std::fs::File);

impl tokio::io::AsyncRead for Blocking {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
        buf: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        let read = io::Read::read(&mut self.0, buf.initialize_unfilled());
        std::task::Poll::Ready(read.map(|count| buf.advance(count)))
    }
}

#[tokio::test]
async fn an_error_is_one_line_whatever_it_says() {
    let answers = answers_of(b"lock a\n", async |_| Err("one\ntwo")).await;
    assert_eq!(answers, "error: one\\ntwo\n");
}

#[tokio::test]
async fn an_input_that_cannot_be_read_is_an_error() {
    let write = async |_| Ok(());
    let ended = run(broken(), write, async |_| Ok::<_, Infallible>(true)).await;
    assert_matches!(ended, Err(ShellError::Input(_)));
}

#[tokio::test]
async fn what_has_changed_is_told_when_its_answer_cannot_be_written() {
    let failed = async |input: &'static [u8], answer: bool| {
        let write = async |_| Err(Unwritten::ReaderGone);
        let execute = async |_| Ok::<_, Infallible>(answer);
        run(input, write, execute).await.expect_err("nobody reads")
    };
    for (line, what) in [
        (&b"lock a"[..], "the lock `a` is now held"),
        (b"unlock a", "the lock `a` is now free"),
        (b"break a 7 why", "the lock `a` was taken from its holder"),
    ] {
        let ended = failed(line, true).await.to_string();
        let expected = format!("{what}, but the answer could not be written: broken pipe");
        assert_eq!(ended, expected);
        let ended = failed(line, false).await;
        assert_matches!(ended, ShellError::Output(_));
    }
    // A release is not reported as a change, because the shell releases its locks on exit anyway.
    let ended = failed(b"release a", true).await;
    assert_matches!(ended, ShellError::Output(_));
}

/// A reader that fails at once.
fn broken() -> impl AsyncBufRead + Unpin {
    struct Broken;
    impl tokio::io::AsyncRead for Broken {
        fn poll_read(
            self: std::pin::Pin<&mut Self>,
            _: &mut std::task::Context<'_>,
            _: &mut tokio::io::ReadBuf<'_>,
        ) -> std::task::Poll<io::Result<()>> {
            std::task::Poll::Ready(Err(io::Error::other("broken")))
        }
    }
    tokio::io::BufReader::new(Broken)
}
