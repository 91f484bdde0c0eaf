//! No-op gRPC services for Envoy's `ext_authz`, as baselines. One allows every request without reading it. The other
//! also sets as many identity headers as authmesh, with fixed values.

use std::convert::Infallible;
use std::io::Write as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use authmesh_test_support::bench::runtime;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, NamedService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tower::Service;

pub(crate) const CHECK: &str = "tonic";
pub(crate) const WITH_IDENTITY: &str = "tonic-names";

/// The caller that [`WITH_IDENTITY`] names.
const CALLER: [(&str, &str); 7] = [
    ("x-auth-subject", "user-00000001"),
    ("x-auth-issuer", "https://login.example.com"),
    ("x-auth-client", "web-frontend"),
    ("x-auth-scopes", "orders:read orders:write profile"),
    ("x-auth-session", "session-00000001"),
    ("x-auth-email", "user-00000001@example.com"),
    ("x-auth-expires", "1800000000"),
];

/// `CheckResponse` with the status 0 and nothing to change.
const ALLOWED: [u8; 4] = [0x0a, 0, 0x1a, 0];

/// Prints its address and serves until the process is killed.
pub(crate) fn serve(which: &str) {
    let response = if which == WITH_IDENTITY {
        response_with_identity()
    } else {
        ALLOWED.to_vec()
    };
    runtime(0).block_on(async {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
        println!("{}", incoming.local_addr().expect("an address"));
        std::io::stdout().flush().expect("could not print the address");
        let server = Server::builder().add_service(Authorization(response.into()));
        let served = server.serve_with_incoming(incoming.with_nodelay(Some(true)));
        served.await.expect("the server failed");
    });
}

/// A field of a message that is text or another message. All of them are short.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len();
    let head = match length {
        0..0x80 => vec![number << 3 | 2, length as u8],
        _ => vec![number << 3 | 2, length as u8 | 0x80, (length >> 7) as u8],
    };
    [&head, content].concat()
}

/// A `CheckResponse` that sets headers, each in place of those with its name.
fn response_with_identity() -> Vec<u8> {
    const OVERWRITE: [u8; 2] = [3 << 3, 2];
    let option = |(name, value): &(&str, &str)| {
        let header = [field(1, name.as_bytes()), field(3, value.as_bytes())].concat();
        field(2, &[&field(1, &header), &OVERWRITE[..]].concat())
    };
    let headers: Vec<u8> = CALLER.iter().flat_map(option).collect();
    [field(1, &[]), field(3, &headers)].concat()
}

/// What `tonic-build` would write, with the message that it always answers.
#[derive(Clone)]
struct Authorization(bytes::Bytes);

impl NamedService for Authorization {
    const NAME: &'static str = "envoy.service.auth.v3.Authorization";
}

impl Service<http::Request<Body>> for Authorization {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.0.clone();
        let check = tower::service_fn(move |_: Request<()>| std::future::ready(Ok(Response::new(response.clone()))));
        Box::pin(async move { Ok(Grpc::new(OpaqueCodec).unary(check, request).await) })
    }
}

/// Reads messages without looking at them.
struct OpaqueCodec;

impl Codec for OpaqueCodec {
    type Encode = bytes::Bytes;
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for OpaqueCodec {
    type Item = bytes::Bytes;
    type Error = Status;

    fn encode(&mut self, response: bytes::Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(buffer, &response);
        Ok(())
    }
}

impl Decoder for OpaqueCodec {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        let length = bytes::Buf::remaining(buffer);
        bytes::Buf::advance(buffer, length);
        Ok(Some(()))
    }
}
