//! Puts load on a server: several open connections, each with one request at a time, for a fixed time.
//!
//! Existing tools such as `wrk` would need a Lua call to use a different token for each request. This one prepares the
//! requests and only reads the start and end of responses, so it needs less time than the server.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use authmesh_test_support::bench::runtime;
use authmesh_test_support::rng::Rng;
use rustix::thread::{CpuSet, sched_setaffinity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};

/// The results of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub(crate) per_second: f64,
    /// In microseconds.
    pub(crate) p99: f64,
    /// Processor time of the server per request, in microseconds.
    pub(crate) cpu: f64,
    /// Processor time of the server per elapsed time.
    pub(crate) busy: f64,
}

/// Pins this thread and its future child threads to a processor, if that exists.
pub(crate) fn pin_to_cpu(cpu: usize) {
    let mut set = CpuSet::new();
    set.set(cpu);
    if sched_setaffinity(None, &set).is_err() {
        eprintln!("rivals: could not pin a thread to processor {cpu}, which does not exist");
    }
}

/// Creates one request per token.
pub(crate) fn requests(tokens: &[String]) -> Rc<[Vec<u8>]> {
    tokens
        .iter()
        .map(|token| {
            format!("GET / HTTP/1.1\r\nHost: orders.example.com\r\nAuthorization: Bearer {token}\r\n\r\n").into_bytes()
        })
        .collect()
}

/// Puts load on a server and measures the processor time of its processes.
pub(crate) fn load(
    address: SocketAddr,
    requests: &Rc<[Vec<u8>]>,
    connections: usize,
    time: Duration,
    processes: &[u32],
) -> Load {
    LocalSet::new().block_on(&runtime(0), async {
        let mut running = JoinSet::new();
        let before = cpu_time(processes);
        let begin = Instant::now();
        for connection in 0..connections {
            let requests = Rc::clone(requests);
            running.spawn_local(drive(address, requests, connection as u64 + 1, begin + time));
        }
        let mut all = Vec::new();
        while let Some(times) = running.join_next().await {
            all.extend(times.expect("the connection does not fail"));
        }
        let spent = cpu_time(processes) - before;
        let took = begin.elapsed().as_secs_f64();
        all.sort_unstable();
        Load {
            per_second: all.len() as f64 / took,
            p99: f64::from(all[all.len() * 99 / 100]) / 1e3,
            cpu: spent * 1e6 / all.len() as f64,
            busy: spent / took,
        }
    })
}

/// Sends requests and returns their durations in nanoseconds.
async fn drive(address: SocketAddr, requests: Rc<[Vec<u8>]>, seed: u64, end: Instant) -> Vec<u32> {
    let mut connection = TcpStream::connect(address).await.expect("the server listens");
    connection.set_nodelay(true).expect("a TCP socket");
    let mut rng = Rng::new(seed, &[]);
    let mut times = Vec::new();
    let mut buffer = vec![0; 4_096];
    loop {
        let begin = Instant::now();
        if begin >= end {
            return times;
        }
        connection
            .write_all(&requests[rng.below(requests.len())])
            .await
            .expect("the server reads");
        let mut length = 0;
        while !buffer[..length].ends_with(b"hello") {
            let read = connection
                .read(&mut buffer[length..])
                .await
                .expect("the server answers");
            let text = String::from_utf8_lossy(&buffer[..length]);
            assert!(read > 0, "the connection ended after {text:?}");
            length += read;
        }
        assert!(
            buffer.starts_with(b"HTTP/1.1 200 "),
            "{:?}",
            String::from_utf8_lossy(&buffer[..length])
        );
        times.push(u32::try_from(begin.elapsed().as_nanos()).unwrap_or(u32::MAX));
    }
}

/// Returns the total processor time of the processes in seconds.
fn cpu_time(processes: &[u32]) -> f64 {
    let of_task = |path: std::path::PathBuf| {
        let text = std::fs::read_to_string(path.join("schedstat")).unwrap_or_default();
        text.split(' ')
            .next()
            .and_then(|nanos| nanos.parse::<f64>().ok())
            .unwrap_or(0.0)
    };
    let of_process = |id: &u32| {
        let tasks = std::fs::read_dir(format!("/proc/{id}/task")).expect("the process is running");
        tasks.map(|task| of_task(task.expect("a task").path())).sum::<f64>()
    };
    processes.iter().map(of_process).sum::<f64>() / 1e9
}
