//! The contract of `Backend`, checked on io_uring and on epoll.

use std::io::{Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use super::backend::{
    Backend, Completion, Operation, Outgoing, RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS_COUNT, SendMode, Timer,
};
use super::epoll::Epoll;
use super::ring::Ring;
use super::wake::{Waker, Wakers};
use crate::base::core_id::CoreId;

/// A backend, and its completions that no test has asked for yet.
struct Fixture {
    backend: Box<dyn Backend>,
    waker: Waker,
    seen: Vec<Completion>,
}

impl Fixture {
    /// Returns the next completion of `operation`.
    fn next(&mut self, operation: Operation) -> Completion {
        loop {
            if let Some(place) = self.seen.iter().position(|seen| seen.operation == operation) {
                return self.seen.remove(place);
            }
            let is_late = self.seen.iter().any(|seen| seen.operation == Operation::Timer(Timer::Deadline));
            assert!(!is_late, "no {operation:?} among {:?}", self.seen);
            self.backend.submit(1).unwrap();
            self.backend.reap(&mut self.seen);
        }
    }

    fn send(&mut self, socket: &UnixStream, bytes: &'static [u8], mode: SendMode) {
        // SAFETY: the bytes are static.
        unsafe { self.backend.send(0, socket.as_raw_fd(), Outgoing::One(bytes), mode) };
    }

    /// Sends to `socket` until it is full.
    fn fill(&mut self, socket: &UnixStream) {
        loop {
            self.send(socket, &[0; 1 << 16], SendMode::NonBlocking);
            let result = self.next(Operation::Send(0)).result;
            if result < 0 {
                return assert_eq!(result, -libc::EAGAIN);
            }
        }
    }
}

fn on_each_backend(test: impl Fn(&mut Fixture)) {
    for name in ["io_uring", "epoll"] {
        println!("on {name}");
        let wakers = Wakers::new(1).unwrap();
        let waker = wakers.waker(CoreId::FIRST);
        let mut backend: Box<dyn Backend> = match name {
            "epoll" => Box::new(Epoll::new(waker.clone()).unwrap()),
            _ => Box::new(Ring::new(0).unwrap()),
        };
        backend.watch(Operation::Wake, wakers.descriptor(CoreId::FIRST));
        backend.start_timer(Timer::Deadline, Duration::from_secs(60));
        test(&mut Fixture { backend, waker, seen: Vec::new() });
    }
}

#[test]
fn a_receive_gives_the_bytes_and_ends_when_cancelled_or_with_the_stream() {
    on_each_backend(|fixture| {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        fixture.backend.receive(7, ours.as_raw_fd());
        theirs.write_all(b"PING").unwrap();
        let first = fixture.next(Operation::Receive(7));
        assert!(first.more);
        assert_eq!(fixture.backend.received(first.buffer.unwrap(), first.result as usize), b"PING");
        fixture.backend.cancel(Operation::Receive(7));
        let cancelled = fixture.next(Operation::Receive(7));
        assert_eq!((cancelled.result, cancelled.more), (-libc::ECANCELED, false));
        drop(theirs);
        fixture.backend.receive(7, ours.as_raw_fd());
        let last = fixture.next(Operation::Receive(7));
        assert_eq!((last.result, last.more), (0, false));
    });
}

#[test]
fn a_single_receive_takes_what_fits_and_leaves_the_rest() {
    on_each_backend(|fixture| {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let into = Box::leak(Box::new([MaybeUninit::new(0u8); 4]));
        // SAFETY: the memory is never freed, and is read only after the completions.
        let mut receive_into =
            |fixture: &mut Fixture| unsafe { fixture.backend.receive_into(7, ours.as_raw_fd(), into) };
        receive_into(fixture);
        fixture.backend.submit(0).unwrap();
        fixture.backend.cancel(Operation::Receive(7));
        assert_eq!(fixture.next(Operation::Receive(7)).result, -libc::ECANCELED);
        receive_into(fixture);
        theirs.write_all(b"PINGrest").unwrap();
        let first = fixture.next(Operation::Receive(7));
        assert_eq!((first.result, first.buffer, first.more), (4, None, false));
        // SAFETY: the bytes were initialised from the beginning.
        assert_eq!(&into.map(|byte| unsafe { byte.assume_init() }), b"PING");
        fixture.backend.receive_once(7, ours.as_raw_fd());
        let second = fixture.next(Operation::Receive(7));
        assert!(!second.more);
        assert_eq!(fixture.backend.received(second.buffer.unwrap(), second.result as usize), b"rest");
    });
}

#[test]
fn a_receive_ends_if_no_buffer_is_free_and_loses_nothing() {
    on_each_backend(|fixture| {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        fixture.backend.receive(0, ours.as_raw_fd());
        for _ in 0..RECEIVE_BUFFERS_COUNT {
            theirs.write_all(&[1; RECEIVE_BUFFER_BYTES / 2]).unwrap();
            if fixture.next(Operation::Receive(0)).result == -libc::ENOBUFS {
                // The ring provides more buffers only when it has run out.
                fixture.backend.receive(0, ours.as_raw_fd());
                assert!(fixture.next(Operation::Receive(0)).buffer.is_some());
            }
        }
        theirs.write_all(b"more").unwrap();
        let refused = fixture.next(Operation::Receive(0));
        assert_eq!((refused.result, refused.more), (-libc::ENOBUFS, false));
        fixture.backend.recycle(5);
        fixture.backend.receive(0, ours.as_raw_fd());
        assert_eq!(fixture.next(Operation::Receive(0)).buffer, Some(5));
        assert_eq!(fixture.backend.received(5, 4), b"more");
    });
}

#[test]
fn a_send_leaves_with_the_next_submit() {
    on_each_backend(|fixture| {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.set_nonblocking(true).unwrap();
        fixture.send(&ours, b"+OK", SendMode::NonBlocking);
        // More operations than the submission queue of io_uring has room for.
        (1..3000).for_each(|index| fixture.backend.cancel(Operation::Receive(index)));
        assert!(theirs.read(&mut [0; 8]).is_err());
        assert_eq!(fixture.next(Operation::Send(0)).result, 3);
        assert_eq!(theirs.read(&mut [0; 8]).unwrap(), 3);
    });
}

#[test]
fn a_send_waits_for_room_beside_a_receive_until_there_is_some_or_it_is_cancelled() {
    on_each_backend(|fixture| {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        fixture.backend.receive(0, ours.as_raw_fd());
        fixture.fill(&ours);
        fixture.send(&ours, b"late", SendMode::WaitForRoom);
        theirs.write_all(b"1").unwrap();
        assert_eq!(fixture.next(Operation::Receive(0)).result, 1);
        fixture.backend.cancel(Operation::Send(0));
        assert_eq!(fixture.next(Operation::Send(0)).result, -libc::ECANCELED);
        fixture.send(&ours, b"late", SendMode::WaitForRoom);
        fixture.backend.submit(0).unwrap();
        theirs.set_nonblocking(true).unwrap();
        _ = theirs.read_to_end(&mut Vec::new());
        assert_eq!(fixture.next(Operation::Send(0)).result, 4);
        theirs.write_all(b"22").unwrap();
        assert_eq!(fixture.next(Operation::Receive(0)).result, 2);
    });
}

#[test]
fn a_new_socket_may_get_the_number_of_a_link_whose_wait_is_cancelled_later() {
    on_each_backend(|fixture| {
        let ((link, _peer), (client, mut theirs)) = (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        fixture.backend.await_input(Operation::BusRead(1), link.as_raw_fd());
        fixture.backend.submit(0).unwrap();
        let mut reused = link.into();
        nix::unistd::dup2(&client, &mut reused).unwrap();
        fixture.backend.receive(2, reused.as_raw_fd());
        fixture.backend.cancel(Operation::BusRead(1));
        assert_eq!(fixture.next(Operation::BusRead(1)).result, -libc::ECANCELED);
        theirs.write_all(b"PING").unwrap();
        assert_eq!(fixture.next(Operation::Receive(2)).result, 4);
    });
}

#[test]
fn readiness_is_reported_once_and_each_wake_up_is_reported() {
    on_each_backend(|fixture| {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        fixture.backend.await_input(Operation::BusRead(0), ours.as_raw_fd());
        fixture.backend.await_room(Operation::BusWrite(0), ours.as_raw_fd());
        fixture.next(Operation::BusWrite(0));
        theirs.write_all(b"1").unwrap();
        fixture.next(Operation::BusRead(0));
        for _ in 0..3 {
            fixture.waker.wake();
            fixture.next(Operation::Wake);
        }
        let begun = Instant::now();
        fixture.backend.start_timer(Timer::Nap, Duration::from_micros(2500));
        fixture.next(Operation::Timer(Timer::Nap));
        assert!(begun.elapsed() >= Duration::from_micros(2500));
        assert!(fixture.seen.is_empty(), "{:?}", fixture.seen);
    });
}

#[test]
fn writes_and_fsyncs_report_their_results() {
    on_each_backend(|fixture| {
        let path = std::env::temp_dir().join(format!("slotcore-backend-{}", std::process::id()));
        let (file, read_only) = (std::fs::File::create(&path).unwrap(), std::fs::File::open(&path).unwrap());
        let pieces = [&b"a"[..], b"bc"].map(|one| libc::iovec { iov_base: one.as_ptr() as _, iov_len: one.len() });
        for then_sync in [false, true] {
            for (target, result) in [(&file, 3), (&read_only, -libc::EBADF)] {
                let write =
                    super::backend::FileWrite { file: target.as_raw_fd(), pieces: &pieces, offset: 2, then_sync };
                // SAFETY: the bytes are static, and the list and the file stay.
                unsafe { fixture.backend.write_file(write) };
                assert_eq!(fixture.next(Operation::DiskWrite).result, result);
                if then_sync {
                    let synced = fixture.next(Operation::DiskSync).result;
                    assert!(synced == 0 || result < 0 && synced == -libc::ECANCELED, "{synced}");
                }
            }
        }
        fixture.backend.sync_file(file.as_raw_fd());
        assert_eq!(fixture.next(Operation::DiskSync).result, 0);
        assert_eq!(std::fs::read(&path).unwrap(), b"\0\0abc");
        std::fs::remove_file(path).unwrap();
    });
}
