//! The same echo of RESP over glommio's executor and over slotcore's ring, each on one thread.
//!
//! `cargo bench --manifest-path benches/runtimes/Cargo.toml` starts both servers, lets redis-benchmark send `ECHO` to one
//! after the other, and prints their CPU time per request. Raise glommio's version in Cargo.toml to measure a newer release.

#[path = "../../src/runtime/io/backend.rs"]
#[allow(dead_code, reason = "an echo needs few of the operations")]
mod backend;
#[path = "../../src/runtime/io/ring.rs"]
#[allow(dead_code, unused_imports, reason = "an echo needs few of the ring's operations, and none of its tests")]
mod ring;

use std::io::{self, BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::process::{Child, Command, Stdio};
use std::{env, fs, mem};

use futures_lite::{AsyncReadExt, AsyncWriteExt};

use backend::{Backend, Operation, Outgoing, RECEIVE_BUFFER_BYTES, SendMode};
use ring::Ring;

const ROUNDS: usize = 5;
const CLIENTS: usize = 50;
/// The depth of the pipeline, and the requests of one measurement.
const LOADS: [(usize, usize); 2] = [(1, 100_000), (16, 1_000_000)];
const ANY_PORT: &str = "127.0.0.1:0";

fn main() -> io::Result<()> {
    match env::args().nth(1).as_deref() {
        Some("--serve-ring") => serve_with_ring(),
        Some("--serve-glommio") => glommio::LocalExecutor::default().run(serve_with_glommio()),
        _ => compare(),
    }
}

// ---- the echo --------------------------------------------------------------------------------------------------------

/// Answers each complete request in `input` with its last argument, and removes it.
fn echo(input: &mut Vec<u8>, output: &mut Vec<u8>) {
    let mut rest = &input[..];
    while let Some((last, behind)) = request(rest) {
        output.extend_from_slice(last);
        rest = behind;
    }
    input.drain(..input.len() - rest.len());
}

/// The last argument of the first request, as a bulk string, and what follows the request.
fn request(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (count, rest) = number(bytes)?;
    (0..count).try_fold((&[][..], rest), |(_, rest), _| {
        let (length, behind) = number(rest)?;
        rest.split_at_checked(rest.len() - behind.len() + length + 2)
    })
}

/// The number in the first line, and what follows the line.
fn number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    Some((str::from_utf8(bytes.get(1..end)?).ok()?.parse().ok()?, bytes.get(end + 2..)?))
}

// ---- the servers -----------------------------------------------------------------------------------------------------

async fn serve_with_glommio() -> io::Result<()> {
    let listener = glommio::net::TcpListener::bind(ANY_PORT)?;
    println!("{}", listener.local_addr()?.port());
    loop {
        let mut socket = listener.accept().await?;
        socket.set_nodelay(true)?;
        let client = async move {
            let (mut received, mut input, mut output) = (vec![0; RECEIVE_BUFFER_BYTES], Vec::new(), Vec::new());
            while let Ok(length @ 1..) = socket.read(&mut received).await {
                input.extend_from_slice(&received[..length]);
                echo(&mut input, &mut output);
                if socket.write_all(&output).await.is_err() {
                    break;
                }
                output.clear();
            }
        };
        glommio::spawn_local(client).detach();
    }
}

/// A client of the ring's server.
struct Connection {
    socket: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    /// What the kernel is sending. Empty if no send is under way.
    sending: Vec<u8>,
}

fn serve_with_ring() -> io::Result<()> {
    let (listener, mut ring) = (TcpListener::bind(ANY_PORT)?, Ring::new()?);
    println!("{}", listener.local_addr()?.port());
    ring.await_input(Operation::Accept, listener.as_raw_fd());
    // Connections are never removed: a comparison makes some hundred.
    let (mut connections, mut completions, mut sends) = (Vec::new(), Vec::new(), 0);
    loop {
        // As in the turn loop: the sends complete within the call, which then waits for one event more.
        ring.submit(mem::take(&mut sends) + 1)?;
        ring.reap(&mut completions);
        for completion in completions.drain(..) {
            let index = match completion.operation {
                Operation::Receive(index) | Operation::Send(index) => index,
                _ => {
                    let (socket, _) = listener.accept()?;
                    socket.set_nodelay(true)?;
                    ring.receive(connections.len() as u32, socket.as_raw_fd());
                    connections.push(Connection { socket, input: vec![], output: vec![], sending: vec![] });
                    ring.await_input(Operation::Accept, listener.as_raw_fd());
                    continue;
                }
            };
            let Connection { socket, input, output, sending } = &mut connections[index as usize];
            if let Some(buffer) = completion.buffer {
                input.extend_from_slice(ring.received(buffer, completion.result as usize));
                ring.recycle(buffer);
                echo(input, output);
            }
            match completion.operation {
                Operation::Send(_) => sending.clear(),
                _ if !completion.more && (completion.result > 0 || completion.result == -libc::ENOBUFS) => {
                    ring.receive(index, socket.as_raw_fd());
                }
                _ => {}
            }
            if sending.is_empty() && !output.is_empty() {
                mem::swap(sending, output);
                // SAFETY: the bytes of `sending` stay as they are until the send has completed.
                unsafe { ring.send(index, socket.as_raw_fd(), Outgoing::One(sending), SendMode::WaitForRoom) };
                sends += 1;
            }
        }
    }
}

// ---- the comparison --------------------------------------------------------------------------------------------------

/// One of the servers, in a process of its own.
struct Server {
    process: Child,
    port: String,
}

impl Server {
    fn start(argument: &str) -> io::Result<Server> {
        let mut process = Command::new(env::current_exe()?).arg(argument).stdout(Stdio::piped()).spawn()?;
        let port = process.stdout.take().and_then(|output| BufReader::new(output).lines().next()?.ok());
        let server = Server { process, port: port.unwrap_or_default() };
        if server.port.is_empty() { Err(io::Error::other(format!("{argument} does not start"))) } else { Ok(server) }
    }

    /// The CPU time of all threads so far.
    fn cpu_ns(&self) -> io::Result<f64> {
        let mut total = 0.0;
        for task in fs::read_dir(format!("/proc/{}/task", self.process.id()))? {
            let figures = fs::read_to_string(task?.path().join("schedstat"))?;
            total += figures.split(' ').next().unwrap_or_default().parse::<f64>().map_err(io::Error::other)?;
        }
        Ok(total)
    }

    fn cpu_us_per_request(&self, pipeline: usize, requests: usize) -> io::Result<f64> {
        let words = format!("-q -p {} -c {CLIENTS} -P {pipeline} -n {requests} ECHO vvvvvvvvvvvvvvvv", self.port);
        let before = self.cpu_ns()?;
        let output = Command::new("redis-benchmark").args(words.split(' ')).output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        Ok((self.cpu_ns()? - before) / requests as f64 / 1000.0)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

fn compare() -> io::Result<()> {
    println!("CPU time per request, medians of {ROUNDS} rounds\n       ring us  glommio us  glommio / ring");
    for (pipeline, requests) in LOADS {
        let servers = [Server::start("--serve-ring")?, Server::start("--serve-glommio")?];
        let mut rounds = [[0.0; 2]; ROUNDS];
        for (number, round) in rounds.iter_mut().enumerate() {
            for which in [number % 2, 1 - number % 2] {
                round[which] = servers[which].cpu_us_per_request(pipeline, requests)?;
            }
        }
        let sorted = |of: fn([f64; 2]) -> f64| {
            let mut values = rounds.map(of);
            values.sort_by(f64::total_cmp);
            values
        };
        let (ring, glommio) = (sorted(|round| round[0])[ROUNDS / 2], sorted(|round| round[1])[ROUNDS / 2]);
        let ratios = sorted(|round| round[1] / round[0]);
        let (lowest, median, highest) = (ratios[0], ratios[ROUNDS / 2], ratios[ROUNDS - 1]);
        println!("P={pipeline:<3} {ring:8.2} {glommio:11.2}  {median:.2} ({lowest:.2} to {highest:.2})");
    }
    Ok(())
}
