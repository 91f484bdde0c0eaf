//! Services with open streams stop on request.

use std::future::{Future, pending};

use authmesh::testkit::{TestIssuer, with_deadline};
use authmesh_examples::greeter::GreeterClient;
use authmesh_examples::{Error, Login};
use authmesh_test_support::client::http;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio_stream::StreamExt as _;
use tonic::Request;
use tonic::transport::Endpoint;

use crate::{actix_example, axum_example, tonic_example};

type Stop = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

/// Returns the address of an example, its future, and a sender that stops it.
async fn serve<F>(run: impl FnOnce(TcpListener, Stop) -> F) -> (String, F, oneshot::Sender<()>)
where
    F: Future<Output = Result<(), Error>>,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    let (stopper, stopped) = oneshot::channel();
    let stop = Box::pin(async move {
        if stopped.await.is_err() {
            pending().await
        }
    });
    (base, run(listener, stop), stopper)
}

/// Opens `/news`, stops the service, reads the stream to its end, and waits for the end of `run`.
async fn stops<F>(run: impl FnOnce(Login, TcpListener, Stop) -> F)
where
    F: Future<Output = Result<(), Error>>,
{
    let login = Login::Embedded(TestIssuer::new());
    let token = login.token("alice", "", "s1");
    let (base, serving, stopper) = serve(|listener, stop| run(login, listener, stop)).await;
    let client = async {
        let request = http().get(format!("{base}/news")).bearer_auth(token);
        let mut news = with_deadline("the stream", request.send()).await.unwrap();
        assert_eq!(news.status(), 200);
        assert!(with_deadline("the first news", news.chunk()).await.unwrap().is_some());
        stopper.send(()).unwrap();
        while let Ok(chunk) = with_deadline("the end of the stream", news.chunk()).await {
            assert!(chunk.is_some(), "the stream looks complete");
        }
    };
    let (served, ()) = with_deadline("the service stops", async { tokio::join!(serving, client) }).await;
    served.unwrap();
}

#[tokio::test]
async fn axum_stops_despite_an_open_stream() {
    stops(axum_example::run).await;
}

#[tokio::test]
async fn actix_stops_despite_an_open_stream() {
    stops(actix_example::run).await;
}

#[tokio::test]
async fn tonic_stops_despite_an_open_stream() {
    let login = Login::Embedded(TestIssuer::new());
    let token = login.token("alice", "", "s1");
    let (base, serving, stopper) = serve(|listener, stop| tonic_example::run(login, listener, stop)).await;
    let client = async {
        let channel = Endpoint::from_shared(base).unwrap().connect().await.unwrap();
        let mut request = Request::new(String::new());
        let value = format!("Bearer {token}").parse().unwrap();
        request.metadata_mut().insert("authorization", value);
        let mut news = GreeterClient::new(channel).watch(request).await.unwrap();
        assert_eq!(with_deadline("news", news.next()).await.unwrap().unwrap(), "news 0");
        stopper.send(()).unwrap();
        while let Some(Ok(_)) = with_deadline("the end of the stream", news.next()).await {}
    };
    let (served, ()) = with_deadline("the service stops", async { tokio::join!(serving, client) }).await;
    served.unwrap();
}
