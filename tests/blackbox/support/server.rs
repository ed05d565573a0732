//! Starts a server in a folder and on a port of its own, and ends it by its process id.
//!
//! `SLOTCORE_BIN` (a command line) replaces the slotcore that cargo built: with `redis-server` there the tests test
//! themselves. `SLOTCORE_PEER` replaces the redis-server they compare with, `SLOTCORE_REDIS8` the one of version 8, and
//! `SLOTCORE_VALKEY` the valkey-server. `SLOTCORE_TEST_CORES` is the number of
//! cores (default 2), and `SLOTCORE_TEST_IO_BACKEND` is the `io-backend` of every node that does not name one.
//! `SLOTCORE_TEST_ACTIVE_CORES` is the same for `active-cores`. Its default is `all`, so that requests hop, except in
//! a run with [saturated nodes](super::saturation).

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::ports::Lease;
use super::retry::{port_is_taken, timed_out};
use super::{Client, holds_within, number_from_env, saturation, small_disk};

const START_LIMIT: Duration = Duration::from_secs(20);
const STOP_LIMIT: Duration = Duration::from_secs(20);
const START_TRIES: u32 = 5;
/// What slotcore logs when it panics.
const PANIC_MARK: &str = "=== BUG: ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Slotcore,
    /// The redis-server on the PATH: Debian's 7.0.
    Redis,
    /// Redis 8.8, where there is one: see [`Kind::is_there`].
    Redis8,
    /// Of version 9 or later, where there is one: see [`Kind::is_there`].
    Valkey,
}

impl Kind {
    /// The program and the arguments that stand before the directives.
    pub fn command_line(self) -> Vec<String> {
        let (name, default) = match self {
            Kind::Slotcore => ("SLOTCORE_BIN", env!("CARGO_BIN_EXE_slotcore").to_owned()),
            Kind::Redis => ("SLOTCORE_PEER", "redis-server".to_owned()),
            Kind::Redis8 => ("SLOTCORE_REDIS8", installed_peer("redis8/bin/redis-server").display().to_string()),
            Kind::Valkey => ("SLOTCORE_VALKEY", installed_peer("valkey9/bin/valkey-server").display().to_string()),
        };
        match std::env::var(name) {
            Ok(line) if !line.trim().is_empty() => line.split_whitespace().map(str::to_owned).collect(),
            _ => vec![default],
        }
    }

    /// False where this machine has none. That then goes to the terminal past the capture of the test's output: a test that is left
    /// out says so.
    pub fn is_there(self, test: &str) -> bool {
        let program = &self.command_line()[0];
        let answer = Command::new(program).arg("--version").output();
        let is_there = answer.as_ref().is_ok_and(|output| output.status.success());
        if !is_there {
            super::skip(test, &format!("{self:?} is not installed (tools/test does that with micromamba)"));
        }
        is_there
    }

    /// Redis 8 and Valkey 9, as far as this machine has them. For each other one, the test says SKIPPED.
    pub fn newer_peers(test: &str) -> Vec<Kind> {
        [Kind::Redis8, Kind::Valkey].into_iter().filter(|kind| kind.is_there(test)).collect()
    }

    /// False where a redis-server stands in slotcore's place: it has no cores to set and no slotcore fields.
    pub fn is_slotcore(self) -> bool {
        let line = self.command_line();
        let program = Path::new(&line[0]).file_name().unwrap_or_default().to_string_lossy().into_owned();
        self == Kind::Slotcore && !program.starts_with("redis") && !program.starts_with("valkey")
    }

    /// Directives that every test server of this kind gets.
    fn defaults(self) -> Vec<String> {
        let mut args: Vec<String> = ["--save", ""].map(str::to_owned).to_vec();
        if self.is_slotcore() {
            args.extend(["--cores".to_owned(), cores().to_string()]);
        }
        args
    }
}

/// A program of the servers that tools/test installs from conda-forge.
fn installed_peer(program: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("target/peers").join(program)
}

/// How many cores slotcore is tested with.
pub fn cores() -> u64 {
    number_from_env("SLOTCORE_TEST_CORES", 2)
}

/// A running server; dropped, it is killed and its folder removed. Its output is shown when the test failed.
pub struct Server {
    pub kind: Kind,
    pub port: u16,
    pub dir: PathBuf,
    config_file: Option<PathBuf>,
    args: Vec<String>,
    /// A program that runs the server, with its arguments.
    runner: Vec<String>,
    child: Option<Child>,
    lease: Option<Lease>,
}

static NEXT: AtomicU32 = AtomicU32::new(0);

/// A folder of our own under the system's, to be removed by whoever asked for it.
pub fn fresh_dir() -> PathBuf {
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let dir = std::env::temp_dir().join(format!("slotcore-test-{}-{number}", std::process::id()));
    fs::create_dir_all(&dir).expect("a temporary folder");
    dir
}

impl Server {
    pub fn slotcore(args: &[&str]) -> Self {
        Self::start(Kind::Slotcore, args)
    }

    pub fn redis(args: &[&str]) -> Self {
        Self::start(Kind::Redis, args)
    }

    /// Starts the server with `args` after the defaults and waits until it answers.
    pub fn start(kind: Kind, args: &[&str]) -> Self {
        Self::start_from(kind, None, |_| Vec::new(), args)
    }

    /// `start` with a file system of `bytes` for its folder, which ends with the process. Only where
    /// `small_disk::can_be_mounted`.
    pub fn start_on_small_disk(kind: Kind, bytes: u64, args: &[&str]) -> Self {
        Self::start_from(kind, None, |dir| small_disk::prefix(dir, bytes), args)
    }

    /// `start` of slotcore with these words before its command line.
    pub fn slotcore_behind(runner: &[&str], args: &[&str]) -> Self {
        Self::start_from(Kind::Slotcore, None, |_| runner.iter().map(|word| (*word).to_owned()).collect(), args)
    }

    /// `start` with a configuration file before the directives.
    pub fn start_with_file(kind: Kind, file: &Path, args: &[&str]) -> Self {
        Self::start_from(kind, Some(file.to_owned()), |_| Vec::new(), args)
    }

    fn start_from(
        kind: Kind,
        config_file: Option<PathBuf>,
        runner: impl FnOnce(&Path) -> Vec<String>,
        args: &[&str],
    ) -> Self {
        let mut all = kind.defaults();
        all.extend(args.iter().map(|arg| (*arg).to_owned()));
        let dir = fresh_dir();
        let mut server =
            Self { kind, port: 0, runner: runner(&dir), dir, config_file, args: all, child: None, lease: None };
        // Another process may have taken the port since it was looked at.
        for _ in 0..START_TRIES {
            server.port = server.lease.insert(Lease::next()).port;
            if server.launch() {
                return server;
            }
        }
        port_is_taken(server.log())
    }

    /// The command that starts this server, for tests that look at how a start fails.
    pub fn command(kind: Kind, file: Option<&Path>, port: u16, dir: &Path, args: &[String]) -> Command {
        Self::command_behind(Vec::new(), kind, file, port, dir, args)
    }

    /// `command` with words before it.
    fn command_behind(
        mut line: Vec<String>,
        kind: Kind,
        file: Option<&Path>,
        port: u16,
        dir: &Path,
        args: &[String],
    ) -> Command {
        line.extend(kind.command_line());
        let mut command = Command::new(&line[0]);
        command.args(&line[1..]).args(file).arg("--port").arg(port.to_string()).arg("--dir").arg(dir).args(args);
        command.current_dir(dir).stdin(Stdio::null());
        // What the tests themselves are told is no configuration of the servers.
        let own = std::env::vars_os().map(|(name, _)| name);
        own.filter(|name| name.as_encoded_bytes().starts_with(b"SLOTCORE_"))
            .for_each(|name| _ = command.env_remove(name));
        command.envs(std::env::var_os("SLOTCORE_TEST_IO_BACKEND").map(|backend| ("SLOTCORE_IO_BACKEND", backend)));
        command.envs(std::env::var_os("SLOTCORE_TEST_COMPRESSED").map(|_| ("SLOTCORE_DEBUG_COMPRESS_ALL", "yes")));
        let forced = (!saturation::is_wanted()).then(|| "all".into());
        let active_cores = std::env::var_os("SLOTCORE_TEST_ACTIVE_CORES").or(forced);
        command.envs(active_cores.map(|setting| ("SLOTCORE_ACTIVE_CORES", setting)));
        command
    }

    /// Starts the process and waits until it answers. Returns false if it has ended because its port is taken.
    fn launch(&mut self) -> bool {
        let log = File::create(self.dir.join("output.log")).expect("a log file");
        let log_too = log.try_clone().expect("a second handle of the log");
        let file = self.config_file.as_deref();
        let mut command = Self::command_behind(self.runner.clone(), self.kind, file, self.port, &self.dir, &self.args);
        let child = command.stdout(log).stderr(log_too).spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("{command:?} does not start: {error}")));
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let child = self.child.as_mut().expect("a child");
            if let Some(status) = child.try_wait().expect("the child can be waited for") {
                self.child = None;
                assert!(self.log().contains("in use"), "{command:?} ended with {status}:\n{}", self.log());
                return false;
            }
            if self.answers() {
                return true;
            }
            if Instant::now() > deadline {
                timed_out(format_args!("{command:?} does not answer within {START_LIMIT:?}:\n{}", self.log()));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// True when a PING gets any reply, -NOAUTH included.
    fn answers(&self) -> bool {
        let Ok(mut client) = self.try_connect() else {
            return false;
        };
        client.try_send(b"*1\r\n$4\r\nPING\r\n").is_ok() && client.try_read().is_ok()
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn try_connect(&self) -> std::io::Result<Client> {
        Client::connect(&self.address())
    }

    pub fn connect(&self) -> Client {
        self.try_connect().expect("a connection")
    }

    /// True where the server is held to Redis 7.2: slotcore, or a newer server in its place.
    pub fn is_72(&self) -> bool {
        Self::speaks_72(&mut self.connect())
    }

    /// `is_72` for a server with `requirepass`.
    pub fn is_72_with(&self, password: &str) -> bool {
        let mut client = self.connect();
        client.cmd(&["AUTH", password]);
        Self::speaks_72(&mut client)
    }

    fn speaks_72(client: &mut Client) -> bool {
        let version = client.info("redis_version").unwrap_or_default();
        let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) >= (7, 2)
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("a running server").id()
    }

    /// What the server has written to stdout and stderr.
    pub fn log(&self) -> String {
        holds_within(STOP_LIMIT, || !self.is_logging());
        String::from_utf8_lossy(&fs::read(self.dir.join("output.log")).unwrap_or_default()).into_owned()
    }

    /// Whether the thread that writes the log is awake. A core wakes it before the reply to the logged request leaves.
    fn is_logging(&self) -> bool {
        let tasks = self.child.iter().flat_map(|child| fs::read_dir(format!("/proc/{}/task", child.id()))).flatten();
        let mut stats = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok());
        stats.any(|stat| stat.contains("(log) R") || stat.contains("(log) D"))
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.pid()).expect("a pid")), signal).expect("the server can be signalled");
        // A thread that is running stops when it next enters the kernel.
        if signal == Signal::SIGSTOP && !holds_within(STOP_LIMIT, || self.stands_still()) {
            timed_out("the server does not stop");
        }
    }

    /// Whether all threads are stopped by a signal.
    fn stands_still(&self) -> bool {
        let tasks = fs::read_dir(format!("/proc/{}/task", self.pid())).expect("the server's threads");
        let stats = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok());
        stats.into_iter().all(|stat| stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('T')))
    }

    /// Waits for the server to end by itself.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        self.wait_for_exit_and(|_| ())
    }

    /// Waits for the server to end; what is given is done to it meanwhile, again and again.
    fn wait_for_exit_and(&mut self, mut meanwhile: impl FnMut(&Server)) -> ExitStatus {
        let mut status = None;
        let ended = holds_within(STOP_LIMIT, || {
            status = self.child.as_mut().expect("a running server").try_wait().expect("the child can be waited for");
            if status.is_none() {
                meanwhile(self);
            }
            status.is_some()
        });
        if !ended {
            timed_out(format_args!("the server did not end within {STOP_LIMIT:?}"));
        }
        self.child = None;
        status.expect("an exit status")
    }

    /// SIGTERM, then waits. A server that writes its first append-only file refuses to end, so it is asked once a second.
    pub fn stop(&mut self) -> ExitStatus {
        let mut asked = None;
        self.wait_for_exit_and(|server| {
            if asked.is_none_or(|asked: Instant| asked.elapsed() > Duration::from_secs(1)) {
                server.signal(Signal::SIGTERM);
                asked = Some(Instant::now());
            }
        })
    }

    /// Stops the server if it still runs and starts it again with the same arguments, port and folder.
    pub fn restart(&mut self) {
        if self.child.is_some() {
            self.stop();
        }
        assert!(!self.log().contains(PANIC_MARK), "the node on port {} has panicked", self.port);
        // Meanwhile a connection of another test may have been given the port: it does not keep it long.
        if !holds_within(START_LIMIT, || self.launch()) {
            port_is_taken(self.log());
        }
    }

    /// As [`Server::restart`], on another port. Returns the lease of the old one, so that no other test takes it.
    pub fn restart_elsewhere(&mut self) -> Option<Lease> {
        self.stop();
        let old = self.lease.take();
        self.port = self.lease.insert(Lease::next()).port;
        self.restart();
        old
    }

    /// False once the test has seen the server end.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Adds directives for the next starts.
    pub fn add_args(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(ToString::to_string));
    }

    /// Starts a server that has ended, and kills it after this time.
    pub fn kill_in_start(&self, after: Duration) {
        let mut command = Self::command(self.kind, self.config_file.as_deref(), self.port, &self.dir, &self.args);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the server starts");
        std::thread::sleep(after);
        child.kill().and_then(|()| child.wait()).expect("the server ends");
    }

    /// CPU time used by all threads, user and system, in clock ticks of 10 ms.
    pub fn cpu_ticks(&self) -> u64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the server's stat");
        let after_name = stat.rsplit(')').next().expect("a name in brackets");
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        // utime and stime are fields 14 and 15 of the whole line, counted from 1.
        fields[11].parse::<u64>().expect("utime") + fields[12].parse::<u64>().expect("stime")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let log = self.log();
        let has_panicked = log.contains(PANIC_MARK);
        if std::thread::panicking() || has_panicked {
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(40)..];
            eprintln!("--- output of {:?} on port {} ---\n{}\n---", self.kind, self.port, tail.join("\n"));
        }
        let _ = fs::remove_dir_all(&self.dir);
        assert!(!has_panicked || std::thread::panicking(), "the node on port {} has panicked", self.port);
    }
}
