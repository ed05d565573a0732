//! `metrics-port`: its scrapes and probes, and the files in `conf/monitoring` with Prometheus's own programs.

mod node;
mod probes;
mod prometheus;
mod set_aside;
mod settings;
mod verdict;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::Server;
use crate::support::ports::free_port;

const LIMIT: Duration = Duration::from_secs(60);

/// Polls as `holds_within` does, but seldom, because a scrape costs more than a request.
fn eventually(mut holds: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    true
}

/// Sends bytes to a port of this host, and returns all that comes back until the connection ends.
fn exchange(port: u16, request: &[u8]) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(request)?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// The status and the body of a GET.
fn get(port: u16, path: &str) -> io::Result<(u16, String)> {
    let response = exchange(port, format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").as_bytes())?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head[9..12].parse().expect("a status"), body.to_owned()))
}

/// `prometheus` or `promtool`: the copy that tools/test has unpacked, or else the installed one.
fn program(name: &str) -> Command {
    let unpacked = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/prometheus/usr/bin").join(name);
    Command::new(if unpacked.exists() { &unpacked } else { Path::new(name) })
}

/// Runs promtool in `conf/monitoring` with this input. It must succeed.
fn promtool(args: &[&str], input: &str) {
    let mut command = program("promtool");
    command.args(args).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("conf/monitoring"));
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("promtool starts; tools/test installs it");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("promtool reads its input");
    let output = child.wait_with_output().expect("promtool ends");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "promtool {args:?}:\n{said}");
}

/// A node with a metrics port.
struct Watched {
    server: Server,
    port: u16,
}

impl Watched {
    fn start(args: &[&str]) -> Watched {
        Watched::start_with(|own| Server::slotcore(&[own, args].concat()))
    }

    /// `start` gets the directives of the port.
    fn start_with(start: impl FnOnce(&[&str]) -> Server) -> Watched {
        let port = free_port();
        Watched { server: start(&["--metrics-port", &port.to_string()]), port }
    }

    /// Waits for a scrape of which `holds` is true.
    #[track_caller]
    fn scrape_until(&self, holds: impl Fn(&Scrape) -> bool) -> Scrape {
        let mut last = Scrape::default();
        let has_come = eventually(|| {
            let (status, text) = get(self.port, "/metrics").expect("an answer");
            status == 200 && {
                last = Scrape::of(text);
                holds(&last)
            }
        });
        assert!(has_come, "the last scrape:\n{}", last.text);
        last
    }

    /// Waits for a scrape with all these samples. Their names are without `slotcore_`.
    #[track_caller]
    fn expect(&self, samples: &[(&str, f64)]) -> Scrape {
        self.scrape_until(|scrape| samples.iter().all(|(series, value)| scrape.value(series) == Some(*value)))
    }

    /// Waits until a probe's answer begins so. An answer that begins with `not` must have status 503.
    #[track_caller]
    fn expect_probe(&self, path: &str, answer: &str) {
        let mut last = (0, String::new());
        let has_come = eventually(|| {
            last = get(self.port, path).expect("an answer");
            last.1.starts_with(answer)
        });
        assert!(has_come && last.0 == if answer.starts_with("not") { 503 } else { 200 }, "{path}: {last:?}");
    }

    #[track_caller]
    fn assert_alive(&self) {
        assert_eq!(get(self.port, "/livez").expect("an answer"), (200, "alive\n".to_owned()));
    }
}

/// The answer of `/metrics`.
#[derive(Default)]
struct Scrape {
    text: String,
    /// By name and labels, as written, without `slotcore_`.
    samples: BTreeMap<String, f64>,
}

impl Scrape {
    fn of(text: String) -> Scrape {
        let mut samples = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let sample = line.strip_prefix("slotcore_").and_then(|rest| rest.rsplit_once(' '));
            let (series, value) = sample.unwrap_or_else(|| panic!("no sample: {line}"));
            assert!(samples.insert(series.to_owned(), value.parse().expect("a number")).is_none(), "twice: {line}");
        }
        Scrape { text, samples }
    }

    fn value(&self, series: &str) -> Option<f64> {
        self.samples.get(series).copied()
    }

    /// The values of all series of a metric.
    fn values(&self, name: &str) -> Vec<f64> {
        let series = self.samples.iter().filter(|(series, _)| series.split('{').next() == Some(name));
        series.map(|(_, value)| *value).collect()
    }

    fn sum(&self, name: &str) -> f64 {
        self.values(name).iter().sum()
    }

    fn lint(&self) {
        promtool(&["check", "metrics"], &self.text);
    }
}
