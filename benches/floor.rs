//! The least CPU time that a request without a pipeline can take: a server that answers each received chunk with a fixed
//! reply, and parses nothing. `tools/bench --only floor` compares slotcore with it.
//!
//! It uses all that io_uring offers without delaying a reply: deferred task work, a multishot receive with provided
//! buffers, registered sockets, and sends that post no completion. One system call submits and waits.
#![allow(unsafe_code, reason = "the kernel reads the entries and fills the buffers")]

use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU16, Ordering};
use std::{env, io};

use io_uring::types::{BufRingEntry, Fd, Fixed};
use io_uring::{IoUring, cqueue, opcode, squeue};
use memmap2::MmapMut;

const REPLY: &[u8] = b"$3\r\nabc\r\n";
const CONNECTIONS_MAX: u32 = 1000;
const BUFFERS_COUNT: u16 = 256;
const BUFFER_BYTES: usize = 256;
/// The user data of the accept, and of entries whose completion does not matter. A receive has its socket's index.
const ACCEPT: u64 = u64::MAX;
const IGNORED: u64 = u64::MAX - 1;

fn main() -> io::Result<()> {
    let port = env::args().nth(1).and_then(|port| port.parse().ok());
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.ok_or(io::Error::other("usage: floor PORT"))?))?;
    // Accepted sockets inherit this.
    socket2::SockRef::from(&listener).set_tcp_nodelay(true)?;
    let mut buffers = Buffers::new()?;
    let mut ring = IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(4096)?;
    ring.submitter().register_files_sparse(CONNECTIONS_MAX)?;
    // SAFETY: the table and its buffers are declared before the ring, so they outlive it.
    unsafe { ring.submitter().register_buf_ring_with_flags(buffers.table.as_ptr() as u64, BUFFERS_COUNT, 0, 0)? };
    (0..BUFFERS_COUNT).for_each(|id| buffers.provide(id));
    let accept = opcode::AcceptMulti::new(Fd(listener.as_raw_fd())).allocate_file_index(true);
    let mut entries = vec![accept.build().user_data(ACCEPT)];
    loop {
        // SAFETY: the entries point only to the static reply.
        unsafe { ring.submission().push_multiple(&entries) }.map_err(io::Error::other)?;
        entries.clear();
        ring.submit_and_wait(1)?;
        for completion in ring.completion() {
            handle(&completion, &mut buffers, &mut entries)?;
        }
    }
}

/// Adds the entries that follow from a completion.
fn handle(completion: &cqueue::Entry, buffers: &mut Buffers, entries: &mut Vec<squeue::Entry>) -> io::Result<()> {
    let receive = |socket: u32| opcode::RecvMulti::new(Fixed(socket), 0).build().user_data(socket.into());
    let result = completion.result();
    match completion.user_data() {
        IGNORED => {}
        ACCEPT => entries.push(receive(u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))?)),
        socket if result <= 0 && result != -libc::ENOBUFS => {
            entries.push(opcode::Close::new(Fixed(socket as u32)).build().user_data(IGNORED));
        }
        socket => {
            if let Some(id) = cqueue::buffer_select(completion.flags()) {
                buffers.provide(id);
                let send = opcode::Send::new(Fixed(socket as u32), REPLY.as_ptr(), REPLY.len() as u32);
                entries.push(send.build().flags(squeue::Flags::SKIP_SUCCESS).user_data(IGNORED));
            }
            if !cqueue::more(completion.flags()) {
                entries.push(receive(socket as u32));
            }
        }
    }
    Ok(())
}

/// The buffers that the kernel receives into, and the table from which it takes them.
struct Buffers {
    table: MmapMut,
    memory: MmapMut,
    tail: u16,
}

impl Buffers {
    fn new() -> io::Result<Buffers> {
        let table = MmapMut::map_anon(usize::from(BUFFERS_COUNT) * size_of::<BufRingEntry>())?;
        Ok(Buffers { table, memory: MmapMut::map_anon(usize::from(BUFFERS_COUNT) * BUFFER_BYTES)?, tail: 0 })
    }

    fn provide(&mut self, id: u16) {
        let table = self.table.as_mut_ptr().cast::<BufRingEntry>();
        // SAFETY: the index is within the table, and the kernel reads that entry only after the tail has moved.
        let entry = unsafe { &mut *table.add(usize::from(self.tail % BUFFERS_COUNT)) };
        entry.set_addr(self.memory[usize::from(id) * BUFFER_BYTES..].as_mut_ptr() as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the table's first entry, and the kernel only reads it.
        unsafe { AtomicU16::from_ptr(BufRingEntry::tail(table).cast_mut()) }.store(self.tail, Ordering::Release);
    }
}
