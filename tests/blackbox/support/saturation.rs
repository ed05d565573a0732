//! `SLOTCORE_TEST_SATURATED=1`: nodes keep the default of `active-cores`, and the tests of crashes, histories and
//! replication add writers that never let the node's queue run empty.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::client::encode;
use super::{Server, number_from_env};

const CONNECTIONS: usize = 8;
const PIPELINE_LENGTH: usize = 128;
const VALUE_BYTES: usize = 100;
/// The writers end after this time, whatever has become of their test.
const TIME_LIMIT: Duration = Duration::from_secs(3600);

/// Whether the tests run on saturated nodes with the default settings.
pub fn is_wanted() -> bool {
    number_from_env("SLOTCORE_TEST_SATURATED", 0) > 0
}

/// Pipelined writers on keys of their own. They end when the server does, or when this value is dropped: all their
/// requests have been answered then.
pub struct Saturation {
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Saturation {
    /// Starts the writers, if the run wants saturated nodes.
    pub fn start_if_wanted(server: &Server) -> Option<Saturation> {
        is_wanted().then(|| {
            let writers = (0..CONNECTIONS).map(|number| Writer::new(server, number)).collect();
            let is_over = Arc::new(AtomicBool::new(false));
            let flag = is_over.clone();
            Saturation { is_over, thread: Some(std::thread::spawn(move || write_until(&flag, writers))) }
        })
    }
}

impl Drop for Saturation {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let has_failed = self.thread.take().is_some_and(|thread| thread.join().is_err());
        assert!(!has_failed || std::thread::panicking(), "the saturating writers have failed");
    }
}

struct Writer {
    stream: TcpStream,
    pipeline: Vec<u8>,
}

impl Writer {
    /// Half of the requests are INCR, so a copy that misses one pipeline differs for good.
    fn new(server: &Server, number: usize) -> Writer {
        let value = "v".repeat(VALUE_BYTES);
        let request = |at: usize| match at % 2 {
            0 => encode(&["SET", &format!("saturation:text:{number}:{at}"), &value]),
            _ => encode(&["INCR", &format!("saturation:count:{number}:{at}")]),
        };
        Writer { stream: server.connect().writer(), pipeline: (0..PIPELINE_LENGTH).flat_map(request).collect() }
    }

    fn send(&mut self) -> bool {
        self.stream.write_all(&self.pipeline).is_ok()
    }

    /// Skips the replies to one pipeline. Each is one line, also a redirect. Parsing them would cost more than the node
    /// needs to run the requests. Returns false if the connection has ended.
    fn skip_replies(&mut self, buffer: &mut [u8]) -> bool {
        let mut lines_count = 0;
        while lines_count < PIPELINE_LENGTH {
            match self.stream.read(buffer) {
                Ok(0) => return false,
                Ok(length) => lines_count += memchr::memchr_iter(b'\n', &buffer[..length]).count(),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("a writer gets no reply"),
                Err(_) => return false,
            }
        }
        true
    }
}

/// While one writer reads its replies, the pipelines of the others wait in the node.
fn write_until(is_over: &AtomicBool, mut writers: Vec<Writer>) {
    let (begun, mut buffer) = (Instant::now(), vec![0; 16 << 10]);
    writers.retain_mut(Writer::send);
    while !writers.is_empty() {
        let goes_on = !is_over.load(Ordering::Relaxed) && begun.elapsed() < TIME_LIMIT;
        writers.retain_mut(|writer| writer.skip_replies(&mut buffer) && goes_on && writer.send());
    }
}
