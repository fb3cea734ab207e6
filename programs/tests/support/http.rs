//! The HTTP client of the tests and benches.
//!
//! Unlike a stock client, it has no pool, no retry and no task of its own. So a test decides when a
//! connection opens and closes, and when a response is read.

use std::fmt::{self, Display, Formatter, Write as _};
use std::io;

use serde_json::Value;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpStream, UnixStream};

/// More than any response of `lockd` has.
const MAX_HEADERS: usize = 24;

/// A request, which displays as its bytes.
#[derive(Debug, Clone)]
#[must_use = "nothing happens until it is sent"]
pub struct Request<'a> {
    line: &'a str,
    host: &'a str,
    headers: String,
    body: &'a str,
}

impl<'a> Request<'a> {
    /// `line` is the method and the target, as in `GET /livez`.
    pub const fn new(line: &'a str) -> Self {
        Self {
            line,
            host: "localhost",
            headers: String::new(),
            body: "",
        }
    }

    pub const fn host(mut self, host: &'a str) -> Self {
        self.host = host;
        self
    }

    pub fn header(mut self, name: &str, value: impl Display) -> Self {
        write!(self.headers, "{name}: {value}\r\n").expect("a string takes it");
        self
    }

    /// Adds any number of headers, each with its line ending.
    pub fn headers(mut self, lines: &str) -> Self {
        self.headers.push_str(lines);
        self
    }

    pub fn session(self, secret: &str) -> Self {
        self.header("Lock-Session", secret)
    }

    pub fn body(mut self, body: &'a str) -> Self {
        self.body = body;
        self.header("Content-Length", body.len())
    }

    /// Asks the server to close the connection after its response.
    pub fn closing(self) -> Self {
        self.header("Connection", "close")
    }

    /// Sends the request on a connection of its own. See [`Connection::open`] for the address.
    pub async fn fetch(self, address: &str) -> io::Result<Response> {
        self.fetch_on(Connection::open(address).await?).await
    }

    /// Sends the request as the last one of a connection.
    pub async fn fetch_on(self, mut connection: Connection) -> io::Result<Response> {
        connection.send(self.closing()).await?;
        connection.receive_last().await
    }
}

impl Display for Request<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} HTTP/1.1\r\nHost: {}\r\n", self.line, self.host)?;
        write!(f, "{}\r\n{}", self.headers, self.body)
    }
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers, as they were sent.
    pub headers: String,
    pub body: String,
    content_length: usize,
}

impl Response {
    /// Returns null if the body is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// Whether the server says that it closes the connection.
    pub fn is_closing(&self) -> bool {
        self.headers.contains("connection: close")
    }
}

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A connection to a server. Dropping it hangs up.
pub struct Connection(BufReader<Box<dyn Stream>>);

impl Connection {
    /// Connects to `HOST:PORT` or `unix:PATH`.
    pub async fn open(address: &str) -> io::Result<Self> {
        Ok(match address.strip_prefix("unix:") {
            Some(path) => Self::over(UnixStream::connect(path).await?),
            None => Self::over(TcpStream::connect(address).await?),
        })
    }

    /// Uses a stream that the caller has set up, for example with TLS.
    pub fn over(stream: impl Stream + 'static) -> Self {
        Self(BufReader::new(Box::new(stream)))
    }

    /// Sends a request and reads its response.
    pub async fn ask(&mut self, request: Request<'_>) -> io::Result<Response> {
        self.send(request).await?;
        self.receive().await
    }

    /// Sends a [`Request`], or any other text, in one write.
    pub async fn send(&mut self, request: impl Display) -> io::Result<()> {
        self.0.write_all(request.to_string().as_bytes()).await?;
        self.0.flush().await
    }

    pub async fn receive(&mut self) -> io::Result<Response> {
        let mut response = self.receive_head().await?;
        let mut body = vec![0; response.content_length];
        self.0.read_exact(&mut body).await?;
        response.body = String::from_utf8(body).map_err(io::Error::other)?;
        Ok(response)
    }

    /// Reads a response whose body is all that comes until the server closes the connection.
    pub async fn receive_last(mut self) -> io::Result<Response> {
        let mut response = self.receive_head().await?;
        self.0.read_to_string(&mut response.body).await?;
        Ok(response)
    }

    /// Reads a response without a body, such as that to `HEAD`.
    pub async fn receive_head(&mut self) -> io::Result<Response> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.0.read_line(&mut head).await? == 0 {
                if head.is_empty() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                return Err(io::Error::other(format!("the head is cut off: {head:?}")));
            }
        }
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Response::new(&mut headers);
        parsed.parse(head.as_bytes()).map_err(io::Error::other)?;
        let length = parsed.headers.iter().find(|it| it.name == "content-length");
        let length = length.map_or(Ok(0), |it| String::from_utf8_lossy(it.value).parse());
        Ok(Response {
            status: parsed.code.ok_or(io::ErrorKind::InvalidData)?,
            content_length: length.map_err(io::Error::other)?,
            headers: head,
            body: String::new(),
        })
    }
}
