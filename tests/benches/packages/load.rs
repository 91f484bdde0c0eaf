//! A minimal HTTP client, so that the benchmark itself takes little CPU time from the service.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

/// The number of concurrent requests.
const CONNECTIONS: usize = 8;

pub(crate) struct Connection(BufReader<TcpStream>);

/// A request for one variant of the service.
pub(crate) fn request(variant: &str, token: &str) -> String {
    format!("GET /orders HTTP/1.1\r\nHost: {variant}\r\nAuthorization: Bearer {token}\r\n\r\n")
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the service listens");
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    pub(crate) fn send(&mut self, request: &str) {
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
    }

    /// The status and the body of the next response.
    pub(crate) fn receive(&mut self) -> (u16, Vec<u8>) {
        let mut lines = (&mut self.0).lines().map(Result::unwrap);
        let status = lines.next().expect("a response")[9..12].parse().unwrap();
        let mut length = 0;
        for line in lines.take_while(|line| !line.is_empty()) {
            if let Some((_, value)) = line
                .split_once(": ")
                .filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
            {
                length = value.parse().unwrap();
            }
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).unwrap();
        (status, body)
    }

    fn expect_success(&mut self) {
        let (status, body) = self.receive();
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    }
}

/// Like [`send_all`], but returns the latency of each request in microseconds. Each connection has its own thread, so
/// that a slow response does not delay the reading of others.
pub(crate) fn latencies(address: SocketAddr, requests: &[String]) -> Vec<f64> {
    let time = |connection: &mut Connection, request: &str| {
        let began = Instant::now();
        connection.send(request);
        connection.expect_success();
        began.elapsed().as_secs_f64() * 1e6
    };
    let mut connections: Vec<_> = (0..CONNECTIONS).map(|_| Connection::open(address)).collect();
    // The first request of a connection also waits until the service has accepted it.
    for connection in &mut connections {
        time(connection, &request("none", ""));
    }
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (connection, share) in connections
            .iter_mut()
            .zip(requests.chunks(requests.len().div_ceil(CONNECTIONS)))
        {
            threads.push(scope.spawn(move || share.iter().map(|one| time(connection, one)).collect::<Vec<_>>()));
        }
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

/// Sends the requests on keep-alive connections. Each must succeed.
pub(crate) fn send_all(address: SocketAddr, requests: &[String]) {
    let mut connections: Vec<_> = (0..CONNECTIONS).map(|_| Connection::open(address)).collect();
    for index in 0..requests.len() + CONNECTIONS {
        let connection = &mut connections[index % CONNECTIONS];
        if index >= CONNECTIONS {
            connection.expect_success();
        }
        if let Some(request) = requests.get(index) {
            connection.send(request);
        }
    }
}
