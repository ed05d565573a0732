//! The threads that make file calls for the cores, so that no core waits for a disk.
//!
//! Core 0 has one thread for each [`Queue`], from the queue's first job on. It runs the jobs in their order. The node
//! ends only when all jobs are done. If the system allows no more threads, core 0 runs a job itself.

use std::any::Any;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel, sync_channel};
use std::thread::JoinHandle;

use super::{Driver, Feature, FirstHost, Host};
use crate::base::core_id::CoreId;
use crate::base::simulated;
use crate::engine::memory::MemoryFigures;
use crate::runtime::process::{allocator, threads};

/// Kinds of jobs that must not wait for each other.
#[derive(Clone, Copy)]
pub enum Queue {
    /// nodes.conf. Votes wait for it.
    Cluster,
    /// The names of data files, manifests, markers, and the snapshot of `FLUSHALL`.
    Data,
    /// Closing and removing files. To free a large one can take seconds.
    Cleanup,
    /// The files of CONFIG, ACL and TLS.
    Settings,
    /// The tails of the append-only files. A core cannot use its tail while a job for it waits.
    Tails,
}

/// By [`Queue`].
const THREAD_NAMES: [&str; 5] = ["disk-cluster", "disk-data", "disk-cleanup", "disk-settings", "disk-tails"];

/// File calls for another thread.
pub type Job = Box<dyn FnOnce() + Send>;

/// Core 0's state.
#[derive(Default)]
pub struct DiskDriver {
    threads: [Option<DiskThread>; THREAD_NAMES.len()],
}

impl Feature for DiskDriver {
    type Message = (Queue, Job);

    fn receive(host: &mut impl Host, _: CoreId, (queue, job): (Queue, Job)) {
        host.state_mut::<Self>().push(queue, job);
    }

    fn begin_tick(host: &mut impl Host) {
        for thread in host.state::<Self>().threads.iter().flatten() {
            let [allocated_bytes, data_bytes] = thread.balance.each_ref().map(|bytes| bytes.swap(0, Ordering::Relaxed));
            allocator::take_over(MemoryFigures { allocated_bytes, data_bytes });
        }
    }

    fn after_stop(host: &mut impl Host) {
        for DiskThread { jobs, handle, .. } in host.state_mut::<Self>().threads.iter_mut().filter_map(Option::take) {
            drop(jobs);
            _ = handle.join();
        }
    }
}

impl DiskDriver {
    fn push(&mut self, queue: Queue, job: Job) {
        let thread = &mut self.threads[queue as usize];
        // A simulation in one thread could not repeat its run beside a real one.
        if thread.is_none() && !simulated::is_active() {
            *thread = DiskThread::start(THREAD_NAMES[queue as usize]);
        }
        match thread {
            Some(thread) => _ = thread.jobs.send(job),
            None => job(),
        }
    }
}

struct DiskThread {
    jobs: Sender<Job>,
    /// What the thread has allocated, less what it has freed, since core 0 last took that over: all bytes, and data.
    balance: Arc<[AtomicI64; 2]>,
    handle: JoinHandle<()>,
}

impl DiskThread {
    fn start(name: &str) -> Option<DiskThread> {
        let (jobs, queued) = channel::<Job>();
        let balance = Arc::<[AtomicI64; 2]>::default();
        let shared = balance.clone();
        let handle = threads::spawn(name, move || {
            for job in queued {
                job();
                let figures = allocator::take_figures();
                shared[0].fetch_add(figures.allocated_bytes, Ordering::Relaxed);
                shared[1].fetch_add(figures.data_bytes, Ordering::Relaxed);
            }
        });
        Some(DiskThread { jobs, balance, handle: handle.ok()? })
    }
}

/// The result of a job, to be taken once. The job runs even if this is dropped.
pub struct Task<T> {
    /// The result is boxed, so that the code of a channel is not compiled again for each type of result.
    result: Receiver<Box<dyn Any + Send>>,
    kind: PhantomData<fn() -> T>,
}

impl<T: 'static> Task<T> {
    /// The result, if the job has ended.
    pub fn poll(&self) -> Option<T> {
        self.result.try_recv().ok().map(Self::unpack)
    }

    /// Blocks the core until the job has ended. Only for a transaction, and for the start and the end of the node.
    pub fn wait(&self) -> T {
        Self::unpack(self.result.recv().expect("a job returns, or its panic ends the process"))
    }

    fn unpack(result: Box<dyn Any + Send>) -> T {
        *result.downcast().expect("a task has the type of its job")
    }
}

/// Runs `work` behind the earlier jobs of the queue, and wakes core 0 afterwards.
pub fn run<T: Send + 'static>(
    host: &mut impl FirstHost,
    queue: Queue,
    work: impl FnOnce() -> T + Send + 'static,
) -> Task<T> {
    let (sender, result) = sync_channel::<Box<dyn Any + Send>>(1);
    let waker = host.waker();
    let job = move || {
        _ = sender.send(Box::new(work()));
        waker.wake();
    };
    host.state_mut::<DiskDriver>().push(queue, Box::new(job));
    Task { result, kind: PhantomData }
}

/// Runs a job of any core behind the earlier jobs of the queue.
pub fn run_detached(host: &mut impl Host, queue: Queue, job: Job) {
    DiskDriver::send(host, CoreId::FIRST, (queue, job));
}

/// Drops a value that has open files. The last close of a removed file frees its blocks.
pub fn discard(host: &mut impl Host, value: impl Send + 'static) {
    run_detached(host, Queue::Cleanup, Box::new(move || drop(value)));
}

/// Removes files whose names are never used again. Errors are ignored.
pub fn remove(host: &mut impl Host, paths: Vec<PathBuf>) {
    if !paths.is_empty() {
        let job = move || paths.iter().for_each(|path| _ = std::fs::remove_file(path));
        run_detached(host, Queue::Cleanup, Box::new(job));
    }
}

/// The system's words without its number.
pub fn reason(error: &std::io::Error) -> String {
    match error.raw_os_error() {
        Some(number) => nix::errno::Errno::from_raw(number).desc().to_owned(),
        None => error.to_string(),
    }
}
