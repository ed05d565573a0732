//! Measures the costs that a projection adds, between two real threads. The machine needs two idle CPUs.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use nix::sys::eventfd::EventFd;
use slotcore::base::clock::thread_cpu_ns;
use slotcore::runtime::simulation::projection::Costs;

const CONNECTIONS_COUNT: usize = 32;
const ROUNDS_COUNT: usize = 300;
const EXCHANGES_COUNT: u64 = 20_000;
const SMALL_BYTES: usize = 64;
const LARGE_BYTES: usize = 8192;
/// A round trip within a data centre, with the client's own work. This one is stated, not measured.
const CLIENT_NS: f64 = 50_000.0;

/// Measures all costs.
pub fn measure() -> io::Result<Costs> {
    let ((receive_ns, send_ns), (large_receive_ns, large_send_ns)) = (echo(SMALL_BYTES)?, echo(LARGE_BYTES)?);
    let added_ns = (large_receive_ns + large_send_ns - receive_ns - send_ns).max(0.0);
    Ok(Costs {
        receive_ns,
        send_ns,
        byte_ns: added_ns / 2.0 / (LARGE_BYTES - SMALL_BYTES) as f64,
        system_call_ns: system_call_ns(),
        wake_ns: wake_ns()?,
        line_ns: line_ns(),
        client_ns: CLIENT_NS,
    })
}

/// The time of a receive and of a send of so many bytes, to a client that sleeps until it has a reply.
fn echo(bytes: usize) -> io::Result<(f64, f64)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (mut clients, mut servers) = (Vec::new(), Vec::new());
    for _ in 0..CONNECTIONS_COUNT {
        let (client, (server, _)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        clients.push(client);
        servers.push(server);
    }
    let client = thread::spawn(move || {
        let mut buffer = vec![0; bytes];
        for _ in 0..ROUNDS_COUNT {
            clients.iter_mut().try_for_each(|socket| socket.write_all(&buffer))?;
            clients.iter_mut().try_for_each(|socket| socket.read_exact(&mut buffer))?;
        }
        Ok(())
    });
    let (mut buffer, mut receive_ns, mut send_ns) = (vec![0; bytes], 0, 0);
    for _ in 0..ROUNDS_COUNT {
        // All requests have arrived when the last one has.
        servers[CONNECTIONS_COUNT - 1].peek(&mut buffer)?;
        let begin_ns = thread_cpu_ns();
        servers.iter_mut().try_for_each(|socket| socket.read_exact(&mut buffer))?;
        let middle_ns = thread_cpu_ns();
        servers.iter_mut().try_for_each(|socket| socket.write_all(&buffer))?;
        receive_ns += middle_ns - begin_ns;
        send_ns += thread_cpu_ns() - middle_ns;
    }
    client.join().unwrap_or_else(|_| Err(io::Error::from(ErrorKind::Other)))?;
    let count = (ROUNDS_COUNT * CONNECTIONS_COUNT) as f64;
    Ok((receive_ns as f64 / count, send_ns as f64 / count))
}

fn system_call_ns() -> f64 {
    let begin_ns = thread_cpu_ns();
    (0..EXCHANGES_COUNT).for_each(|_| thread::yield_now());
    (thread_cpu_ns() - begin_ns) as f64 / EXCHANGES_COUNT as f64
}

/// Two threads wake each other in turn. Each exchange has both sides of a wake-up in each thread.
fn wake_ns() -> io::Result<f64> {
    let (there, back) = (EventFd::new()?, EventFd::new()?);
    thread::scope(|scope| {
        scope.spawn(|| (0..EXCHANGES_COUNT).try_for_each(|_| there.read().and_then(|_| back.write(1)).map(drop)));
        let begin_ns = thread_cpu_ns();
        (0..EXCHANGES_COUNT).try_for_each(|_| there.write(1).and_then(|_| back.read()).map(drop))?;
        Ok((thread_cpu_ns() - begin_ns) as f64 / EXCHANGES_COUNT as f64 / 2.0)
    })
}

/// Two threads count in turn in one word. The median leaves out the times in which one of them had no CPU.
fn line_ns() -> f64 {
    const STEPS_COUNT: u64 = 100;
    let counter = AtomicU64::new(0);
    let count = |number: u64| {
        for polls_count in 1u32.. {
            match counter.load(Ordering::Acquire) == number {
                true => return counter.store(number + 1, Ordering::Release),
                false if polls_count % 10_000 == 0 => thread::yield_now(),
                false => {}
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| (0..EXCHANGES_COUNT).for_each(|exchange| count(2 * exchange + 1)));
        let time = |first: u64| {
            let begin = Instant::now();
            (first..first + STEPS_COUNT).for_each(|exchange| count(2 * exchange));
            begin.elapsed()
        };
        let mut times: Vec<_> = (0..EXCHANGES_COUNT).step_by(STEPS_COUNT as usize).map(time).collect();
        times.sort_unstable();
        times[times.len() / 2].as_nanos() as f64 / (2 * STEPS_COUNT) as f64
    })
}
