//! Followers that read their streams without parsing them, so that they leave the CPU to the node.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use authmesh_test_support::servers::NAME;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

const BUFFER_BYTES: usize = 128 * 1024;
/// A heartbeat fits into this many bytes.
const TAIL_BYTES: usize = 48;
/// A single revocation and a lease with a cursor fit into this many bytes.
const SHORT_READ_BYTES: usize = 4_096;
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// What one follower has received.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    pub(crate) bytes: usize,
    /// Becomes true at most one heartbeat after the table has arrived.
    pub(crate) has_lease: bool,
    /// When the latest single revocation arrived.
    pub(crate) revoked_at: Option<Instant>,
    pub(crate) longest_silence: Duration,
    has_ended: bool,
}

/// Open streams. Dropping this closes them.
pub(crate) struct Streams(Vec<(Arc<TcpStream>, Arc<Mutex<Progress>>)>);

impl Streams {
    /// Connects all followers first, so that their requests arrive together.
    pub(crate) fn open(node: SocketAddr, secret: &str, count: usize) -> Self {
        let credentials = BASE64_STANDARD.encode(format!("{NAME}:{secret}"));
        let request = format!(
            "GET /follow?v=1 HTTP/1.1\r\nHost: authmesh\r\nConnection: close\r\nAuthorization: Basic {credentials}\r\n\r\n"
        );
        let connect = |_| (Arc::new(TcpStream::connect(node).unwrap()), Arc::default());
        let streams = Self((0..count).map(connect).collect());
        for (socket, progress) in &streams.0 {
            let socket = Arc::clone(socket);
            let progress = Arc::clone(progress);
            std::thread::spawn(move || read(&socket, &progress));
        }
        for (socket, _) in &streams.0 {
            (&**socket).write_all(request.as_bytes()).unwrap();
        }
        streams
    }

    pub(crate) fn progress(&self) -> impl Iterator<Item = Progress> {
        self.0.iter().map(|(_, progress)| *progress.lock().unwrap())
    }

    /// Counts the bytes from now on.
    pub(crate) fn reset_bytes(&self) {
        for (_, progress) in &self.0 {
            progress.lock().unwrap().bytes = 0;
        }
    }

    /// Waits until each follower meets the condition.
    pub(crate) async fn until(&self, is_met: impl Fn(Progress) -> bool) {
        let began = Instant::now();
        while let Some(waiting) = self.progress().find(|progress| !is_met(*progress)) {
            assert!(!waiting.has_ended, "a stream ended after {} bytes", waiting.bytes);
            assert!(began.elapsed() < WAIT_TIMEOUT, "a stream is stuck");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        for (socket, _) in &self.0 {
            // This fails if the node has closed the stream.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

fn read(mut socket: &TcpStream, progress: &Mutex<Progress>) {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut last_read_at = None;
    while let Ok(length @ 1..) = socket.read(&mut buffer) {
        let now = Instant::now();
        let has = |from: usize, field: &str| String::from_utf8_lossy(&buffer[from..length]).contains(field);
        let mut progress = progress.lock().unwrap();
        progress.bytes += length;
        progress.longest_silence = progress.longest_silence.max(now - last_read_at.unwrap_or(now));
        last_read_at = Some(now);
        if !progress.has_lease {
            progress.has_lease = has(length.saturating_sub(TAIL_BYTES), "\"until\"");
        } else if length < SHORT_READ_BYTES && has(0, "\"marks\":[[") {
            progress.revoked_at = Some(now);
        }
    }
    progress.lock().unwrap().has_ended = true;
}
