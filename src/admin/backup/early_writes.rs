//! The source's writes that `import --follow` receives beside the snapshot, so that they do not pile up on the source.
//!
//! A thread has the link's first connection until the import has caught up with what it has kept. The bytes wait in a spill file
//! in the temporary folder. If that takes no more, some wait in memory, and the rest on the source.

use std::collections::VecDeque;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, TrySendError, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use super::CHUNK_BYTES;
use crate::admin::stream::Stream;
use crate::admin::threads;
use crate::base::spill::{Extent, SpillFile};

/// So many chunks stay in memory before the file is used, and at most so many if it takes none.
const KEPT_CHUNKS: usize = 32;
const MEMORY_CHUNKS_MAX: usize = 256;
/// So many chunks are ready for the reader.
const READY_CHUNKS: usize = 16;
/// The longest that the thread waits for the socket.
const LOOK_EVERY: Duration = Duration::from_millis(5);
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_millis(500);

enum Order {
    /// Send these bytes as the sign of life from now on, in place of an empty line.
    Acknowledge(Vec<u8>),
    HandOver,
}

/// The reader's side. It reads as ended when it has caught up, and [`EarlyWrites::into_stream`] then gives the connection back.
pub struct EarlyWrites {
    orders: Sender<Order>,
    chunks: Receiver<io::Result<Vec<u8>>>,
    /// `None` before the first read.
    chunk: Option<Cursor<Vec<u8>>>,
    returned: Receiver<Stream>,
}

impl EarlyWrites {
    /// Begins to keep what comes over this connection.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn begin(stream: Stream) -> io::Result<EarlyWrites> {
        stream.limit(LOOK_EVERY)?;
        let (orders, ordered) = channel();
        let (ready, chunks) = sync_channel(READY_CHUNKS);
        let (give_back, returned) = channel();
        threads::spawn("writes", move || _ = give_back.send(Keeper::new(stream).run(&ordered, &ready)))?;
        Ok(EarlyWrites { orders, chunks, chunk: None, returned })
    }

    /// Lets the thread send this request twice a second.
    pub fn acknowledge_with(&self, request: Vec<u8>) {
        _ = self.orders.send(Order::Acknowledge(request));
    }

    /// Returns the connection. Call this once a read has returned 0.
    ///
    /// # Errors
    /// The thread has panicked.
    pub fn into_stream(self) -> io::Result<Stream> {
        self.returned.recv().map_err(io::Error::other)
    }
}

impl Read for EarlyWrites {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let chunk = self.chunk.get_or_insert_with(|| {
            _ = self.orders.send(Order::HandOver);
            Cursor::default()
        });
        while chunk.position() == chunk.get_ref().len() as u64 {
            let Ok(next) = self.chunks.recv() else { return Ok(0) };
            *chunk = Cursor::new(next?);
        }
        chunk.read(buffer)
    }
}

enum Chunk {
    InMemory(Vec<u8>),
    OnDisk(Extent),
}

/// The thread's side.
struct Keeper {
    stream: Stream,
    file: SpillFile,
    full: VecDeque<Chunk>,
    memory_count: usize,
    open: Vec<u8>,
    /// How many more bytes may be received. `None` until the reader has begun. It is less than what that takes, so that it
    /// catches up.
    credit_bytes: Option<usize>,
    /// The connection has ended or failed. The reader finds that out itself, after the bytes that are kept.
    has_ended: bool,
}

impl Keeper {
    fn new(stream: Stream) -> Keeper {
        let file = SpillFile::in_folder(std::env::temp_dir());
        Keeper {
            stream,
            file,
            full: VecDeque::new(),
            memory_count: 0,
            open: Vec::new(),
            credit_bytes: None,
            has_ended: false,
        }
    }

    /// Works until the reader has all that was kept, or is gone.
    fn run(mut self, orders: &Receiver<Order>, ready: &SyncSender<io::Result<Vec<u8>>>) -> Stream {
        let (mut sign_of_life, mut shown) = (b"\n".to_vec(), Instant::now());
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let order = orders.try_recv();
            let is_due = order.is_ok() || shown.elapsed() >= SIGN_OF_LIFE_EVERY;
            match order {
                Ok(Order::Acknowledge(request)) => sign_of_life = request,
                Ok(Order::HandOver) => self.credit_bytes = Some(0),
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return self.stream,
            }
            if is_due {
                _ = self.stream.write_all(&sign_of_life).and_then(|()| self.stream.flush());
                shown = Instant::now();
            }
            if self.credit_bytes.is_some() && self.hand_over(ready) {
                return self.stream;
            }
            self.receive(&mut buffer);
        }
    }

    /// Gives the reader the chunks that it has room for. Returns true if there will be no more.
    fn hand_over(&mut self, ready: &SyncSender<io::Result<Vec<u8>>>) -> bool {
        loop {
            let is_last = self.full.is_empty();
            let chunk = match self.full.pop_front() {
                Some(Chunk::OnDisk(extent)) => self.file.take(extent),
                Some(Chunk::InMemory(bytes)) => {
                    self.memory_count -= 1;
                    Ok(bytes)
                }
                None => Ok(std::mem::take(&mut self.open)),
            };
            let length = chunk.as_ref().map_or(0, Vec::len);
            if is_last || chunk.is_err() {
                _ = ready.send(chunk);
                return true;
            }
            match ready.try_send(chunk) {
                Ok(()) => {
                    self.credit_bytes =
                        self.credit_bytes.map(|bytes| (bytes + length / 8 * 7).min(READY_CHUNKS * CHUNK_BYTES))
                }
                Err(TrySendError::Full(Ok(bytes))) => {
                    self.full.push_front(Chunk::InMemory(bytes));
                    self.memory_count += 1;
                    return false;
                }
                Err(_) => return true,
            }
        }
    }

    /// Takes what has arrived if there is room, or else waits a moment.
    fn receive(&mut self, buffer: &mut [u8]) {
        let room_bytes = (CHUNK_BYTES - self.open.len()).min(self.credit_bytes.unwrap_or(usize::MAX));
        if self.has_ended || room_bytes == 0 || self.memory_count >= MEMORY_CHUNKS_MAX {
            return thread::sleep(LOOK_EVERY);
        }
        match self.stream.read(&mut buffer[..room_bytes]) {
            Ok(count @ 1..) => {
                self.open.extend_from_slice(&buffer[..count]);
                self.credit_bytes = self.credit_bytes.map(|bytes| bytes - count);
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Ok(0) | Err(_) => self.has_ended = true,
        }
        if self.open.len() == CHUNK_BYTES {
            let bytes = std::mem::take(&mut self.open);
            let extent = (self.memory_count >= KEPT_CHUNKS).then(|| self.file.store(&bytes, 0).ok()).flatten();
            self.memory_count += usize::from(extent.is_none());
            self.full.push_back(extent.map_or(Chunk::InMemory(bytes), Chunk::OnDisk));
        }
    }
}
