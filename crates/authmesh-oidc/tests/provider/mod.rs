//! A fake identity provider over plain TCP. Tests control every byte and every pause of its replies.

pub(crate) mod recording;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::ports::{Fetched, KeyFetch, KeySource as _, UpstreamError, UpstreamFault};
use authmesh_core::proto::time::{Moment, Now};
use authmesh_oidc::{ClientAuth, HttpClient, HttpClientBuilder, HttpKeySource};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The path of the discovery document.
pub(crate) const OPENID: &str = "/.well-known/openid-configuration";

/// A key set without keys.
pub(crate) const KEYS: &str = r#"{"keys":[]}"#;

/// A whole response with [`KEYS`].
pub(crate) const KEYS_RESPONSE: &[u8] =
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 11\r\n\r\n{\"keys\":[]}";

/// The time of [`clock`], in seconds since the Unix epoch.
pub(crate) const NOW: u64 = 1_800_000_000;

pub(crate) fn clock() -> Arc<ManualClock> {
    clock_at(NOW)
}

/// A clock at a time in seconds since the Unix epoch.
pub(crate) fn clock_at(wall: u64) -> Arc<ManualClock> {
    Arc::new(ManualClock::new(Now {
        boot: Moment::from_nanos(1_000_000_000),
        wall,
    }))
}

/// A client for fake providers.
pub(crate) fn local() -> HttpClientBuilder {
    HttpClient::builder().danger_allow_http(true).environment_proxy(false)
}

/// The credentials of the service under test.
pub(crate) fn basic() -> ClientAuth {
    ClientAuth::client_secret_basic("orders", "hunter2").unwrap()
}

/// Fetches the keys of a source, without an entity tag.
pub(crate) async fn fetch_keys(source: &HttpKeySource) -> Result<Fetched, UpstreamError> {
    source.fetch(KeyFetch::default()).await
}

/// Checks the fault of an error, and that its text contains all these words.
#[track_caller]
pub(crate) fn assert_error(error: &UpstreamError, fault: UpstreamFault, words: &[&str]) {
    assert_eq!(error.fault, fault, "{}", error.what);
    for word in words {
        assert!(error.what.contains(word), "{word}: {}", error.what);
    }
}

/// The TLS of a server with this certificate and key, in PEM.
pub(crate) fn tls(certificate: &[u8], key: &[u8]) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_slice(certificate).unwrap();
    let key = PrivateKeyDer::from_pem_slice(key).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

/// How the provider replies to a request.
pub(crate) enum Reply {
    /// Sends this response and keeps the connection open.
    Whole(String),
    /// The same with any bytes, unchanged.
    Bytes(Vec<u8>),
    /// Sends this and closes the connection.
    ThenClose(String),
    /// Sends this, then one byte every 50 ms until the client closes the connection.
    ThenDrip(String),
    /// Sends this, then chunks of 16 KiB until the client closes the connection or 64 MiB are sent.
    ThenFlood(String),
    /// Never replies.
    Silence,
}

/// A received request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub method: String,
    pub path: String,
    pub body: String,
    /// Whether an earlier request used the same connection.
    pub is_on_used_connection: bool,
    head: String,
}

impl Request {
    /// The value of a header, if present.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().skip(1).find_map(|line| {
            let (key, value) = line.split_once(':')?;
            key.eq_ignore_ascii_case(name).then(|| value.trim())
        })
    }

    /// The value of a form field, if present.
    pub(crate) fn field(&self, name: &str) -> Option<String> {
        let mut found = self.body.split('&').filter_map(|pair| {
            let (key, value) = pair.split_once('=')?;
            (key == name).then(|| decode(value))
        });
        let value = found.next()?;
        assert_eq!(found.next(), None, "{name} is repeated");
        Some(value)
    }
}

/// Decodes a form value.
fn decode(text: &str) -> String {
    let mut bytes = text.bytes();
    let mut out = Vec::new();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'+' => b' ',
            b'%' => {
                let hex = [bytes.next().unwrap(), bytes.next().unwrap()];
                u8::from_str_radix(std::str::from_utf8(&hex).unwrap(), 16).unwrap()
            }
            byte => byte,
        });
    }
    String::from_utf8(out).unwrap()
}

/// How a flood ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flood {
    /// The client closed the connection after this many bytes.
    Stopped(usize),
    /// The client read everything.
    Finished,
}

type Handler = dyn Fn(&Request) -> Reply + Send + Sync;

/// A running provider, which stops when it is dropped.
pub(crate) struct Provider {
    pub url: String,
    shared: Arc<ProviderState>,
    accepting: JoinHandle<()>,
}

struct ProviderState {
    base: String,
    handler: Box<Handler>,
    requests: Mutex<Vec<Request>>,
    connections: Mutex<usize>,
    flood: watch::Sender<Option<Flood>>,
}

const FLOOD_LIMIT: usize = 64 * 1024 * 1024;

impl Provider {
    /// Starts a provider on a free port of 127.0.0.1. It calls the handler for each request, and replaces `{base}` in
    /// the reply with its own URL.
    pub(crate) async fn start(handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let shared = Arc::new(ProviderState {
            base: url.clone(),
            handler: Box::new(handler),
            requests: Mutex::default(),
            connections: Mutex::default(),
            flood: watch::channel(None).0,
        });
        let accepting = tokio::spawn({
            let shared = Arc::clone(&shared);
            async move {
                while let Ok((stream, _)) = listener.accept().await {
                    *shared.connections.lock().unwrap() += 1;
                    // Errors are expected, because some tests close the connection early.
                    tokio::spawn(serve(stream, Arc::clone(&shared)));
                }
            }
        });
        Self { url, shared, accepting }
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.shared.requests.lock().unwrap().clone()
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        self.requests().into_iter().map(|request| request.path).collect()
    }

    pub(crate) fn connections(&self) -> usize {
        *self.shared.connections.lock().unwrap()
    }

    /// Waits until a flood has ended.
    pub(crate) async fn flood(&self) -> Flood {
        let mut ended = self.shared.flood.subscribe();
        ended.wait_for(Option::is_some).await.unwrap().unwrap()
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn serve(mut stream: TcpStream, shared: Arc<ProviderState>) -> io::Result<()> {
    let mut is_used = false;
    while let Some(head) = read_head(&mut stream).await? {
        let word = |n| head.split(' ').nth(n).unwrap_or_default().to_owned();
        let mut request = Request {
            method: word(0),
            path: word(1),
            body: String::new(),
            is_on_used_connection: std::mem::replace(&mut is_used, true),
            head,
        };
        let length = request
            .header("content-length")
            .map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        request.body = String::from_utf8_lossy(&body).into_owned();
        shared.requests.lock().unwrap().push(request.clone());
        match (shared.handler)(&request) {
            Reply::Whole(answer) => stream.write_all(finish(&answer, &shared.base).as_bytes()).await?,
            Reply::Bytes(answer) => stream.write_all(&answer).await?,
            Reply::ThenClose(answer) => return stream.write_all(finish(&answer, &shared.base).as_bytes()).await,
            Reply::ThenDrip(head) => {
                stream.write_all(head.as_bytes()).await?;
                loop {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    stream.write_all(b" ").await?;
                }
            }
            Reply::ThenFlood(head) => {
                let end = flood(&mut stream, &head).await;
                shared.flood.send_replace(Some(end));
                return Ok(());
            }
            Reply::Silence => {
                // Wait until the client closes the connection.
                stream.read_u8().await?;
            }
        }
    }
    Ok(())
}

async fn flood(stream: &mut TcpStream, head: &str) -> Flood {
    let chunk = [b"4000\r\n".as_slice(), &[b' '; 0x4000], b"\r\n"].concat();
    let mut sent = 0;
    if stream.write_all(head.as_bytes()).await.is_err() {
        return Flood::Stopped(sent);
    }
    while sent < FLOOD_LIMIT {
        if stream.write_all(&chunk).await.is_err() {
            return Flood::Stopped(sent);
        }
        sent += 0x4000;
    }
    Flood::Finished
}

/// Reads up to the empty line after the headers. `None`: the client closed the connection between requests.
pub(crate) async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<String>> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && head.is_empty() => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(String::from_utf8_lossy(&head).into_owned()))
}

/// Inserts the base URL, and then the length, which depends on it.
fn finish(answer: &str, base: &str) -> String {
    let answer = answer.replace("{base}", base);
    let length = answer.split_once("\r\n\r\n").map_or(0, |(_, body)| body.len());
    answer.replace("{length}", &length.to_string())
}

/// A JSON response with status 200 and extra header lines, each ending in CRLF.
pub(crate) fn json_with(headers: &str, body: &str) -> Reply {
    answer("200 OK", "application/json", headers, body)
}

/// A JSON response with status 200.
pub(crate) fn json(body: &str) -> Reply {
    json_with("", body)
}

/// A response without a body. `line`: the status, such as `404 Not Found`. `headers`: lines, each ending in CRLF.
pub(crate) fn status(line: &str, headers: &str) -> Reply {
    Reply::Whole(format!("HTTP/1.1 {line}\r\n{headers}Content-Length: 0\r\n\r\n"))
}

/// A response with any status and content type.
pub(crate) fn answer(line: &str, content_type: &str, headers: &str, body: &str) -> Reply {
    Reply::Whole(format!(
        "HTTP/1.1 {line}\r\nContent-Type: {content_type}\r\n{headers}Content-Length: {{length}}\r\n\r\n{body}"
    ))
}
