//! The least that a shared cache with invalidations costs: a `SET`, and a `PUBLISH` to a subscriber for each node.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use authmesh_test_support::bench::cpu::{CpuTimes, thread_time};
use authmesh_test_support::redis_server::RedisServer;

use crate::load::{KEYS, VALUE_BYTES, arrivals};

/// A subscription's confirmation has the lines of an array of two strings and a number.
const CONFIRMATION_LINES: usize = 6;
/// A message has those of an array of three strings.
const MESSAGE_LINES: usize = 7;

/// The CPU time of the client, Redis and the subscribers.
pub(crate) async fn micros_per_write(subscribers: usize, rate: u32, window: Duration) -> f64 {
    let redis = RedisServer::start(&[]).await;
    let address = redis.address();
    let times = arrivals(rate, window);
    let writes = times.len();

    let before = CpuTimes::read(redis.id());
    let mut threads: Vec<_> = (0..subscribers)
        .map(|_| {
            let mut connection = Connection::open(address);
            connection.send(&command(&["SUBSCRIBE", "changes"]));
            connection.skip_lines(CONFIRMATION_LINES);
            spawn_timed(move || connection.skip_lines(writes * MESSAGE_LINES))
        })
        .collect();
    threads.push(spawn_timed(move || write(Connection::open(address), &times)));

    let clients: Duration = threads.into_iter().map(|thread| thread.join().unwrap()).sum();
    let total = clients + CpuTimes::read(redis.id()).since(&before);
    total.as_secs_f64() * 1e6 / writes as f64
}

fn spawn_timed(work: impl FnOnce() + Send + 'static) -> thread::JoinHandle<Duration> {
    thread::spawn(|| {
        work();
        thread_time()
    })
}

/// The writes that are due share one pipeline.
fn write(mut connection: Connection, times: &[Duration]) {
    let value = "v".repeat(VALUE_BYTES);
    let began = Instant::now();
    let mut sent = 0;
    while let Some(next) = times.get(sent) {
        thread::sleep(next.saturating_sub(began.elapsed()));
        let now = began.elapsed();
        let due = times.partition_point(|time| *time <= now);

        let commands = (sent..due).flat_map(|number| {
            let key = format!("item:{}", number % KEYS);
            let message = format!("{key:VALUE_BYTES$}");
            [
                command(&["SET", &key, &value, "PX", "600000"]),
                command(&["PUBLISH", "changes", &message]),
            ]
        });
        connection.send(&commands.collect::<String>());
        connection.skip_lines(2 * (due - sent));
        sent = due;
    }
}

fn command(words: &[&str]) -> String {
    let count = format!("*{}\r\n", words.len());
    words
        .iter()
        .fold(count, |text, word| text + &format!("${}\r\n{word}\r\n", word.len()))
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("Redis listens");
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        Self(BufReader::new(stream))
    }

    fn send(&mut self, commands: &str) {
        self.0.get_mut().write_all(commands.as_bytes()).unwrap();
    }

    fn skip_lines(&mut self, count: usize) {
        let mut line = Vec::new();
        for _ in 0..count {
            line.clear();
            self.0.read_until(b'\n', &mut line).expect("Redis responds");
            assert!(line.first().is_some_and(|kind| *kind != b'-'), "Redis has failed");
        }
    }
}
