//! A gRPC service protected by authmesh, with the same layer as for HTTP. Refusals are gRPC statuses, and streams end
//! with their token.
//!
//! `cargo run -p authmesh-examples --example tonic`: it serves and then calls itself. The guide is `docs/rust/sdk.md`.

use std::time::Duration;

use authmesh::AuthMesh;
use authmesh::prelude::*;
use authmesh::tower::Rejection;
use authmesh_examples::greeter::{Greeter, GreeterClient, GreeterServer, Messages};
use authmesh_examples::{Error, Login, listen, stop};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Request, Response, Status};

/// Lets handlers refuse a call with the same status as the layer.
fn status(rejection: Rejection) -> Status {
    Status::new(Code::from_i32(rejection.grpc_code()), rejection.detail())
}

struct Hello {
    mesh: AuthMesh,
}

impl Greeter for Hello {
    async fn hello(&self, request: Request<String>) -> Result<Response<String>, Status> {
        let verification = request.extensions().auth().map_err(status)?;
        let caller = verification.verdict.subject().unwrap_or("anonymous");
        if request.get_ref() == "sign out" {
            let receipt = self.mesh.sign_out_user(&verification.verdict).why("signed out").await;
            // Clients retry after `unavailable`, but the token may already be revoked.
            receipt.map_err(|error| Status::internal(error.to_string()))?;
        }
        Ok(Response::new(format!("hello, {caller}")))
    }

    /// A stream can outlive its token, so it also waits for the token to end.
    async fn watch(&self, request: Request<String>) -> Result<Response<Messages>, Status> {
        let verification = request.extensions().auth().map_err(status)?;
        let (news, stream) = tokio::sync::mpsc::channel(8);
        tokio::spawn(async move {
            let sending = async {
                let mut number = 0_u64;
                // Ends when the client disconnects.
                while news.send(Ok(format!("news {number}"))).await.is_ok() {
                    number += 1;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            };
            let ended = tokio::select! {
                () = sending => return,
                ended = verification.revoked() => ended,
            };
            // Fails if the client has already disconnected.
            let _ = news.send(Err(Status::unauthenticated(ended.to_string()))).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }
}

/// Serves until `stop`.
pub async fn run(
    login: Login,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error> {
    let mesh = login.add_to(AuthMesh::builder()).start().await?;
    let stopping = mesh.clone();
    let stop = async move {
        stop.await;
        // Ends open streams. Otherwise tonic waits for them forever.
        stopping.begin_shutdown();
    };
    let serving = Server::builder()
        .layer(mesh.layer())
        .add_service(GreeterServer::new(Hello { mesh: mesh.clone() }))
        .serve_with_incoming_shutdown(TcpIncoming::from(listener), stop);
    tokio::select! {
        served = serving => served?,
        // A client that does not read its response cannot delay the shutdown.
        () = mesh.shutdown_overdue(Duration::from_secs(20)) => {}
    }
    mesh.shutdown().await;
    Ok(())
}

/// Calls the server as your client would.
async fn call(address: String, token: String) -> Result<(), Error> {
    let with_token = |text: &str| {
        let mut request = Request::new(text.to_owned());
        if let Ok(value) = format!("Bearer {token}").parse() {
            request.metadata_mut().insert("authorization", value);
        }
        request
    };
    let mut client = GreeterClient::new(Endpoint::from_shared(address)?.connect().await?);
    println!("with a token:     {:?}", client.hello(with_token("hi")).await);
    println!(
        "without a token:  {:?}",
        client
            .hello(Request::new("hi".into()))
            .await
            .map_err(|status| status.code())
    );
    let mut news = client.watch(with_token("")).await?;
    println!("a stream:         {:?}", news.next().await);
    println!("signing out:      {:?}", client.hello(with_token("sign out")).await);
    println!(
        "the stream ends:  {:?}",
        news.next()
            .await
            .map(|end| end.map_err(|status| status.message().to_owned()))
    );
    println!(
        "and the token:    {:?}",
        client.hello(with_token("hi")).await.map_err(|status| status.code())
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let login = Login::from_env();
    let listener = listen().await?;
    let address = format!("http://{}", listener.local_addr()?);
    let token = login.token("alice", "", "s1");
    let serving = tokio::spawn(run(login, listener, stop()));
    call(address, token).await?;
    serving.await?
}
