//! Services that respond with the received request, like [`Upstream`], in each protocol that proxies use to call one.
//!
//! The services decode the protocols themselves, because an application server would hide a repeated variable.

use std::io::Result;
use std::net::SocketAddr;

use authmesh_test_support::client::UpstreamRequest;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::upstream::Upstream;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Converts HTTP/2 to HTTP/1.1. The rest of the test configuration makes nginx keep every header.
const HTTP2_SERVER: &str = "\nserver { listen ${LISTEN} http2; location / { proxy_pass http://service; } }";

const FASTCGI_END_REQUEST: u8 = 3;
const FASTCGI_PARAMS: u8 = 4;
const FASTCGI_STDIN: u8 = 5;
const FASTCGI_STDOUT: u8 = 6;

type Connection = BufReader<TcpStream>;
type Pairs = Vec<(String, String)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    /// Without TLS (h2c). gRPC uses it too.
    Http2,
    FastCgi,
    Uwsgi,
    Scgi,
    Ajp,
}

/// A service, which stops when this value is dropped.
pub(crate) struct Service {
    pub(crate) address: SocketAddr,
    _http: Option<(Option<Gateway>, Upstream)>,
    _tasks: JoinSet<()>,
}

impl Service {
    pub(crate) async fn start(protocol: Protocol) -> Self {
        let mut tasks = JoinSet::new();
        let (address, http) = match protocol {
            Protocol::Http1 => {
                let upstream = Upstream::start().await;
                (upstream.address(), Some((None, upstream)))
            }
            Protocol::Http2 => {
                let upstream = Upstream::start().await;
                let converter = Gateway::nginx([upstream.address(); 2], upstream.address(), HTTP2_SERVER).await;
                (converter.address(), Some((Some(converter), upstream)))
            }
            _ => {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let address = listener.local_addr().unwrap();
                tasks.spawn(async move {
                    let mut connections = JoinSet::new();
                    while let Ok((connection, _)) = listener.accept().await {
                        connections.spawn(serve(protocol, BufReader::new(connection)));
                    }
                });
                (address, None)
            }
        };
        Self {
            address,
            _http: http,
            _tasks: tasks,
        }
    }
}

/// Serves one request that has no body.
async fn serve(protocol: Protocol, mut connection: Connection) -> Result<()> {
    let response = match protocol {
        Protocol::FastCgi => fastcgi(&mut connection).await?,
        Protocol::Uwsgi => uwsgi(&mut connection).await?,
        Protocol::Scgi => scgi(&mut connection).await?,
        _ => ajp(&mut connection).await?,
    };
    connection.write_all(&response).await?;
    connection.shutdown().await?;
    // Closing with unread data would reset the connection.
    connection.read_to_end(&mut Vec::new()).await.map(drop)
}

async fn fastcgi(connection: &mut Connection) -> Result<Vec<u8>> {
    let mut params = Vec::new();
    let request_id = loop {
        let head = read(connection, 8).await?;
        let content = read(connection, big_endian(&head[4..6])).await?;
        read(connection, head[6].into()).await?;
        match head[1] {
            FASTCGI_PARAMS => params.extend(content),
            FASTCGI_STDIN => break [head[2], head[3]],
            _ => {}
        }
    };
    let mut rest = &params[..];
    let mut variables = Pairs::new();
    while !rest.is_empty() {
        let lengths = [(); 2].map(|()| {
            let width = if rest[0] < 0x80 { 1 } else { 4 };
            big_endian(take(&mut rest, width)) & 0x7fff_ffff
        });
        variables.push(lengths.map(|length| text(take(&mut rest, length))).into());
    }
    let response = cgi_response("Status:", variables);
    let records = [
        (FASTCGI_STDOUT, &response[..]),
        (FASTCGI_STDOUT, &[]),
        (FASTCGI_END_REQUEST, &[0; 8]),
    ];
    let record = |(kind, content)| [&[1, kind][..], &request_id, &length_of(content), &[0, 0], content].concat();
    Ok(records.map(record).concat())
}

async fn uwsgi(connection: &mut Connection) -> Result<Vec<u8>> {
    let little_endian = |bytes: &[u8]| big_endian(&[bytes[1], bytes[0]]);
    let head = read(connection, 4).await?;
    let packet = read(connection, little_endian(&head[1..3])).await?;
    let mut rest = &packet[..];
    let mut variables = Pairs::new();
    while !rest.is_empty() {
        let pair = [(); 2].map(|()| {
            let length = little_endian(take(&mut rest, 2));
            text(take(&mut rest, length))
        });
        variables.push(pair.into());
    }
    Ok(cgi_response("HTTP/1.1", variables))
}

async fn scgi(connection: &mut Connection) -> Result<Vec<u8>> {
    let mut length = Vec::new();
    connection.read_until(b':', &mut length).await?;
    let length = text(&length).trim_end_matches(':').parse().unwrap();
    let block = read(connection, length).await?;
    let mut words = block.split(|byte| *byte == 0).map(text);
    let variables = std::iter::from_fn(|| words.next().zip(words.next())).collect();
    Ok(cgi_response("Status:", variables))
}

async fn ajp(connection: &mut Connection) -> Result<Vec<u8>> {
    /// The first byte of the code for a well-known header.
    const HEADER_CODE: u8 = 0xa0;
    fn string(rest: &mut &[u8]) -> String {
        match big_endian(take(rest, 2)) {
            0xffff => String::new(),
            length => text(&take(rest, length + 1)[..length]),
        }
    }
    let head = read(connection, 4).await?;
    let packet = read(connection, big_endian(&head[2..])).await?;
    // Skips the packet's type and the method.
    let rest = &mut &packet[2..];
    let [_version, target, _address, _client, _server] = [(); 5].map(|()| string(rest));
    let _port_and_tls = take(rest, 3);
    let headers = (0..big_endian(take(rest, 2))).map(|_| {
        let name = match rest[0] {
            HEADER_CODE => hex::encode(take(rest, 2)),
            _ => string(rest).to_ascii_lowercase(),
        };
        (name, string(rest))
    });
    let body = echo(target, headers.collect());
    let chunk = [&[3][..], &length_of(body.as_bytes()), body.as_bytes(), &[0]].concat();
    // The status 200 without headers, the body, and the end.
    let packets: [&[u8]; 3] = [b"\x04\x00\xc8\x00\x02OK\x00\x00\x00", &chunk, &[5, 0]];
    Ok(packets
        .map(|packet| [&b"AB"[..], &length_of(packet), packet].concat())
        .concat())
}

/// Lists a variable such as `HTTP_X_AUTH_SUBJECT` under its header's name, and any other under its own in lower case.
fn cgi_response(status_prefix: &str, variables: Pairs) -> Vec<u8> {
    let path = ["PATH_INFO", "DOCUMENT_URI", "SCRIPT_NAME"].iter().find_map(|wanted| {
        let found = variables
            .iter()
            .find(|(name, value)| name == wanted && !value.is_empty());
        found.map(|(_, value)| value.clone())
    });
    let headers = variables.into_iter().map(|(name, value)| {
        let header = name.strip_prefix("HTTP_").map(|name| name.replace('_', "-"));
        (header.unwrap_or(name).to_ascii_lowercase(), value)
    });
    let body = echo(path.unwrap_or_default(), headers.collect());
    let length = body.len();
    format!("{status_prefix} 200 OK\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}").into()
}

fn echo(target: String, headers: Pairs) -> String {
    let request = UpstreamRequest {
        method: "GET".to_owned(),
        target,
        headers,
        body_bytes: 0,
    };
    serde_json::to_string(&request).unwrap()
}

async fn read(connection: &mut Connection, length: usize) -> Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    connection.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> &'a [u8] {
    rest.split_off(..length).unwrap()
}

fn big_endian(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte))
}

fn length_of(bytes: &[u8]) -> [u8; 2] {
    u16::try_from(bytes.len()).unwrap().to_be_bytes()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
