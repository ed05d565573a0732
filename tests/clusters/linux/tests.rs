//! The simulated kernel keeps the promises that the checks of whole clusters rely on.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, SystemTime};

use super::{Disk, Exit, Host, Link, Process, now};
use crate::run::{Simulation, simulate};

const SECOND: Duration = Duration::from_secs(1);

fn server_host() -> Host {
    Host::new("server", Ipv4Addr::new(10, 0, 0, 2))
}

/// Starts a server that sends back what one client sends, and connects to it.
fn connect_to_echo(host: Host) -> (Process, TcpStream) {
    let (report, listens) = mpsc::channel();
    let server = host.spawn("echo", move || {
        let listener = TcpListener::bind("0.0.0.0:7").unwrap();
        report.send(()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        u8::from(std::io::copy(&mut &stream, &mut &stream).is_err())
    });
    listens.recv().unwrap();
    let stream = TcpStream::connect("server:7").unwrap();
    stream.set_read_timeout(Some(5 * SECOND)).unwrap();
    (server, stream)
}

fn read_byte(mut stream: &TcpStream) -> Result<usize, ErrorKind> {
    stream.read(&mut [0]).map_err(|error| error.kind())
}

#[test]
fn bytes_arrive_whole_and_in_order_through_a_narrow_link() {
    simulate(3, |_| {
        let (host, bytes) = (server_host(), (0..20_000u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>());
        Host::current().set_link_to(host, Link { split_chance: 0.5, window_bytes: 1000, ..Link::default() });
        let (server, stream) = connect_to_echo(host);
        let mut echo = Vec::new();
        thread::scope(|scope| {
            scope.spawn(|| {
                (&stream).write_all(&bytes).and_then(|()| stream.shutdown(std::net::Shutdown::Write)).unwrap()
            });
            (&stream).read_to_end(&mut echo).unwrap();
        });
        assert!(echo == bytes);
        assert_eq!(server.wait(SECOND), Some(Exit::Code(0)));
    });
}

#[test]
fn bytes_wait_for_a_link_and_for_a_paused_process() {
    simulate(3, |_| {
        let host = server_host();
        let (server, mut stream) = connect_to_echo(host);
        host.set_link_to(Host::current(), Link { is_down: true, ..Link::default() });
        stream.write_all(b"x").unwrap();
        assert_eq!(read_byte(&stream), Err(ErrorKind::WouldBlock));
        host.set_link_to(Host::current(), Link::default());
        assert_eq!(read_byte(&stream), Ok(1));
        server.pause();
        stream.write_all(b"x").unwrap();
        assert_eq!(read_byte(&stream), Err(ErrorKind::WouldBlock));
        server.resume();
        assert_eq!(read_byte(&stream), Ok(1));
    });
}

#[test]
fn a_killed_process_closes_its_sockets_and_a_host_without_power_is_silent() {
    simulate(3, |_| {
        let host = server_host();
        let (server, stream) = connect_to_echo(host);
        thread::sleep(SECOND);
        server.kill();
        assert_eq!(read_byte(&stream), Ok(0));
        assert_eq!(TcpStream::connect("server:7").unwrap_err().kind(), ErrorKind::ConnectionRefused);
        let (_, mut stream) = connect_to_echo(host);
        host.lose_power();
        stream.write_all(b"x").unwrap();
        assert_eq!(read_byte(&stream), Err(ErrorKind::WouldBlock));
        host.power_on();
        assert_eq!(read_byte(&stream), Err(ErrorKind::ConnectionReset));
    });
}

#[test]
fn a_loss_of_power_keeps_what_was_synced_and_any_part_of_the_rest() {
    simulate(1, |_| {
        let (host, mut lengths, mut has_name) = (server_host(), BTreeSet::new(), BTreeSet::new());
        for round in 0..100 {
            let (synced, unsynced) = (format!("/data/synced-{round}"), format!("/data/unsynced-{round}"));
            let paths = (synced.clone(), unsynced.clone());
            host.run(move || {
                let mut file = File::create(paths.0).unwrap();
                file.write_all(b"ab").and_then(|()| file.sync_all()).unwrap();
                File::open("/data").unwrap().sync_all().unwrap();
                file.write_all(b"cd").unwrap();
                File::create(paths.1).unwrap().sync_all().unwrap();
            });
            host.lose_power();
            let (content, exists) = host.run(|| (fs::read(synced).unwrap(), fs::exists(unsynced).unwrap()));
            assert!(b"abcd".starts_with(&content));
            lengths.insert(content.len());
            has_name.insert(exists);
        }
        assert_eq!((lengths, has_name.len()), (BTreeSet::from([2, 3, 4]), 2));
    });
}

#[test]
fn a_full_disk_takes_what_fits_and_has_room_after_a_removal() {
    simulate(1, |_| {
        Host::current().set_disk(Disk { free_bytes: Some(3), ..Disk::default() });
        assert_eq!(fs::write("/data/a", "abcd").unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(fs::read("/data/a").unwrap(), b"abc");
        fs::remove_file("/data/a").unwrap();
        fs::write("/data/b", "abc").unwrap();
        let names: Vec<_> = fs::read_dir("/data").unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["b"]);
    });
}

#[test]
fn time_is_virtual_and_only_the_wall_clock_jumps() {
    simulate(1, |_| {
        let (wall, start) = (SystemTime::now(), now());
        thread::sleep(1000 * SECOND);
        Host::current().shift_clock(-400_000);
        assert_eq!(((now() - start).as_secs(), wall.elapsed().unwrap().as_secs()), (1000, 600));
    });
}

#[test]
fn a_panic_of_any_thread_and_a_deadlock_fail_the_run() {
    let simulation = Simulation::new(|_, input| {
        if input == "panic" {
            thread::spawn(|| panic!("on purpose"));
        }
        thread::park();
    });
    for (input, reason) in [("panic", "on purpose"), ("deadlock", "all threads wait for each other")] {
        let outcome = simulation.run(0, input);
        assert!(!outcome.is_passed && outcome.log.contains(reason), "{}", outcome.log);
    }
}
