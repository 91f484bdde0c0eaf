//! A tonic service behind the layer: metadata, status codes, streams.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use authmesh_testkit::{TestIssuer, with_deadline};
use authmesh_tower::{AuthExt as _, AuthLayer, Protect as _, Rejection};
use http::uri::PathAndQuery;
use serde_json::json;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::service::LayerExt as _;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};
use tower::Service;

use crate::serve::setup::TestNode;

/// Messages are plain text.
#[derive(Debug, Clone, Copy, Default)]
struct Text;

impl Codec for Text {
    type Encode = String;
    type Decode = String;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Text {
    type Item = String;
    type Error = Status;

    fn encode(&mut self, item: String, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put(to, item.as_bytes());
        Ok(())
    }
}

impl Decoder for Text {
    type Item = String;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<String>, Status> {
        let bytes = bytes::Buf::copy_to_bytes(from, bytes::Buf::remaining(from));
        Ok(Some(String::from_utf8(bytes.to_vec()).unwrap()))
    }
}

fn status(rejection: &Rejection) -> Status {
    Status::new(Code::from_i32(rejection.grpc_code()), rejection.detail())
}

async fn who(request: Request<String>) -> Result<Response<String>, Status> {
    let answer = request.extensions().auth().map_err(|rejection| status(&rejection))?;
    let subject = answer.verdict.subject().unwrap();
    Ok(Response::new(format!("{subject} says {}", request.get_ref())))
}

type Messages = Pin<Box<dyn tokio_stream::Stream<Item = Result<String, Status>> + Send>>;

/// Streams until the token ends.
async fn watch(request: Request<String>) -> Result<Response<Messages>, Status> {
    let answer = request.extensions().auth().map_err(|rejection| status(&rejection))?;
    let (messages, stream) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        messages.send(Ok("first".to_owned())).await.unwrap();
        let ended = Status::unauthenticated(answer.revoked().await.to_string());
        messages.send(Err(ended)).await.unwrap();
    });
    Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
}

/// What `tonic-build` would write.
#[derive(Debug, Clone, Copy)]
struct Orders;

impl tonic::server::NamedService for Orders {
    const NAME: &'static str = "test.Orders";
}

impl Service<http::Request<tonic::body::Body>> for Orders {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        Box::pin(async move {
            let mut grpc = tonic::server::Grpc::new(Text);
            Ok(match request.uri().path() {
                "/test.Orders/Who" => grpc.unary(tower::service_fn(who), request).await,
                _ => grpc.server_streaming(tower::service_fn(watch), request).await,
            })
        })
    }
}

struct Client {
    channel: Channel,
    server: tokio::task::JoinHandle<()>,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Client {
    /// The layer protects the whole server.
    async fn of(layer: AuthLayer) -> Self {
        let server = tonic::transport::Server::builder().layer(layer).add_service(Orders);
        Self::serving(|incoming| server.serve_with_incoming(incoming)).await
    }

    async fn serving<F>(serve: impl FnOnce(TcpIncoming) -> F) -> Self
    where
        F: Future<Output = Result<(), tonic::transport::Error>> + Send + 'static,
    {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap();
        let served = serve(incoming);
        let server = tokio::spawn(async move { served.await.unwrap() });
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        Self {
            channel: with_deadline("the connection", endpoint.connect()).await.unwrap(),
            server,
        }
    }

    async fn ready(&self) -> tonic::client::Grpc<Channel> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        grpc
    }

    async fn who(&self, request: Request<String>) -> Result<String, Status> {
        let path = PathAndQuery::from_static("/test.Orders/Who");
        let mut grpc = self.ready().await;
        let call = grpc.unary(request, path, Text);
        with_deadline("the response", call).await.map(Response::into_inner)
    }

    async fn watch(&self, token: &str) -> Result<tonic::Streaming<String>, Status> {
        let path = PathAndQuery::from_static("/test.Orders/Watch");
        let mut grpc = self.ready().await;
        let call = grpc.server_streaming(with(token), path, Text);
        with_deadline("the stream", call).await.map(Response::into_inner)
    }
}

fn without_token() -> Request<String> {
    Request::new("hello".to_owned())
}

fn with(token: &str) -> Request<String> {
    let mut request = without_token();
    let bearer = format!("Bearer {token}");
    request.metadata_mut().insert("authorization", bearer.parse().unwrap());
    request
}

/// The code and the problem type.
fn details(status: &Status) -> (Code, &str) {
    let problem = status.metadata().get("authmesh-problem").unwrap();
    (status.code(), problem.to_str().unwrap())
}

#[tokio::test]
async fn a_refusal_is_a_grpc_status() {
    let setup = TestNode::new().await;
    let client = Client::of(setup.requiring("orders:read")).await;
    let good = setup.token(json!({"scope": "orders:read"}));
    for _ in 0..2 {
        assert_eq!(client.who(with(&good)).await.unwrap(), "alice says hello");
    }
    let counts = setup.mesh.stats().counts;
    assert_eq!((counts.verified, counts.hits), (1, 1));

    let none = client.who(without_token()).await.unwrap_err();
    assert_eq!(details(&none), (Code::Unauthenticated, "no-credential"));
    let forged = client.who(with(&setup.forged())).await.unwrap_err();
    assert_eq!(details(&forged), (Code::Unauthenticated, "bad-signature"));
    assert_eq!(forged.message(), "the signature does not match");
    let poor = client.who(with(&setup.token(json!({})))).await.unwrap_err();
    assert_eq!(details(&poor), (Code::PermissionDenied, "insufficient-scope"));
    let mut two = with(&good);
    two.metadata_mut().append("authorization", "Bearer x".parse().unwrap());
    let two = client.who(two).await.unwrap_err();
    assert_eq!(details(&two), (Code::Unauthenticated, "invalid-request"));

    setup.revoke_alice().await;
    let revoked = client.who(with(&good)).await.unwrap_err();
    assert_eq!(details(&revoked), (Code::Unauthenticated, "revoked"));
}

#[tokio::test]
async fn an_outage_is_unavailable_with_a_retry_delay() {
    let issuer = TestIssuer::new();
    issuer.fail();
    let setup = TestNode::of(issuer).await;
    let token = setup.token(json!({}));
    let client = Client::of(setup.mesh.layer()).await;
    let error = client.who(with(&token)).await.unwrap_err();
    assert_eq!(details(&error), (Code::Unavailable, "could-not-ask"));
    let pushback = error.metadata().get("grpc-retry-pushback-ms").unwrap();
    let pushback: u64 = pushback.to_str().unwrap().parse().unwrap();
    assert!(pushback >= 1000, "{pushback}");
}

#[tokio::test]
async fn stream_closes_when_its_token_is_revoked() {
    let setup = TestNode::new().await;
    let client = Client::of(setup.mesh.layer()).await;
    let token = setup.token(json!({}));
    let mut stream = client.watch(&token).await.unwrap();
    assert_eq!(
        with_deadline("a message", stream.next()).await.unwrap().unwrap(),
        "first"
    );
    setup.revoke_alice().await;
    let end = with_deadline("the end", stream.next()).await.unwrap().unwrap_err();
    let revoked = "the subject was revoked";
    assert_eq!((end.code(), end.message()), (Code::Unauthenticated, revoked));
    let again = client.watch(&token).await.unwrap_err();
    assert_eq!(details(&again), (Code::Unauthenticated, "revoked"));
}

#[tokio::test]
async fn the_layer_can_protect_a_single_service() {
    let setup = TestNode::new().await;
    let service = setup.mesh.layer().named_layer(Orders);
    let server = tonic::transport::Server::builder().add_service(service);
    let client = Client::serving(|incoming| server.serve_with_incoming(incoming)).await;
    let reply = client.who(with(&setup.token(json!({})))).await;
    assert_eq!(reply.unwrap(), "alice says hello");
    let none = client.who(without_token()).await.unwrap_err();
    assert_eq!(details(&none), (Code::Unauthenticated, "no-credential"));
}

#[tokio::test]
async fn without_a_layer_auth_returns_not_protected() {
    let rejection = Request::new(String::new()).extensions().auth().unwrap_err();
    assert_eq!((rejection.problem(), rejection.grpc_code()), ("not-protected", 13));
}
