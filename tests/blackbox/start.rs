//! How a start fails, which backend it chooses, and what an idle node costs.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::confine::{
    deny_ipv6, deny_system_call, end_at_system_calls, limit_lockable_memory, pretend_old_kernel,
};
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, holds_within, kinds, number_from_env};

const IO_URING_CALLS: [libc::c_long; 3] =
    [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];

/// Starts a server that must not start; its output within 10 seconds.
fn refused(kind: Kind, file: Option<&std::path::Path>, port: u16, args: &[&str]) -> Output {
    let dir = fresh_dir();
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    let output = ended(&mut Server::command(kind, file, port, &dir, &args));
    fs::remove_dir_all(&dir).expect("the folder can be removed");
    output
}

/// The output of a command that ends within 10 seconds.
fn ended(command: &mut Command) -> Output {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    let ended = holds_within(Duration::from_secs(10), || child.try_wait().expect("a status").is_some());
    if !ended {
        child.kill().expect("the program can be ended");
    }
    let output = child.wait_with_output().expect("the program's output");
    assert!(ended, "{command:?} runs on");
    output
}

fn said(output: &Output) -> String {
    [String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr)].concat()
}

#[test]
fn a_port_in_use_ends_the_start_with_one_clear_line() {
    let port = free_port();
    let _holder = TcpListener::bind(("127.0.0.1", port)).expect("the port");
    for kind in kinds() {
        let output = refused(kind, None, port, &["--bind", "127.0.0.1"]);
        let said = said(&output);
        assert!(output.status.code().is_some_and(|code| code != 0), "{kind:?}: {}", output.status);
        let line = said.lines().find(|line| line.contains("in use")).unwrap_or_else(|| panic!("{kind:?} said: {said}"));
        assert!(line.contains(&port.to_string()), "{line}");
        assert!(!said.contains("panicked"), "{said}");
    }
}

#[test]
fn a_nodes_conf_in_use_or_damaged_ends_the_start() {
    let dir = fresh_dir();
    let file = dir.join("nodes.conf");
    let name = file.display().to_string();
    let args = ["--cluster-enabled", "yes", "--cluster-config-file", &name];
    // redis-server 7.2 locks the file it finds and then puts another in its place, so it cannot tell.
    let mut server = Server::slotcore(&args);
    server.connect().must("CLUSTER ADDSLOTS 1");
    let output = refused(Kind::Slotcore, None, free_port(), &args);
    let used = said(&output);
    assert!(output.status.code().is_some_and(|code| code != 0), "{used}");
    assert!(used.contains(&format!("Sorry, the cluster configuration file {name} is already used")), "{used}");
    server.stop();
    let whole = fs::read_to_string(&file).expect("nodes.conf");
    fs::write(&file, whole.replace("connected 1", "connected 1-x")).expect("a damaged file");
    let output = refused(Kind::Slotcore, None, free_port(), &args);
    let damaged = said(&output);
    assert!(output.status.code().is_some_and(|code| code != 0), "{damaged}");
    assert!(damaged.contains(&format!("{name}, line 1: '1-x' is no range of slots")), "{damaged}");
    fs::write(&file, "nonsense\n").expect("a damaged file");
    for kind in kinds() {
        let output = refused(kind, None, free_port(), &args);
        assert!(output.status.code().is_some_and(|code| code != 0), "{kind:?} starts");
        assert!(said(&output).contains("corrupted cluster config file"), "{kind:?}: {}", said(&output));
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn a_wrong_directive_is_named_with_its_file_and_line() {
    let rows = [
        ("port 7000\n\n# why\nnosuchdirective 1\n", 4, "nosuchdirective"),
        ("maxmemory-policy bogus\n", 1, "maxmemory-policy"),
        ("timeout abc\n", 1, "timeout"),
        ("appendonly maybe\n", 1, "appendonly"),
        ("save 900\n", 1, "save"),
        ("maxclients \"open\n", 1, "maxclients"),
        ("include /nonexistent/other.conf\n", 1, "/nonexistent/other.conf"),
    ];
    let dir = fresh_dir();
    let file = dir.join("bad.conf");
    for (text, line, word) in rows {
        fs::write(&file, text).expect("a file");
        for kind in kinds() {
            let output = refused(kind, Some(&file), free_port(), &[]);
            let said = said(&output);
            assert!(output.status.code().is_some_and(|code| code != 0), "{kind:?} starts with {text:?}: {said}");
            assert!(said.contains(word), "{kind:?} does not name {word}: {said}");
            if kind.is_slotcore() {
                assert!(said.contains("bad.conf") && said.contains(&line.to_string()), "no file and line: {said}");
                assert!(!said.contains("panicked"), "{said}");
            }
        }
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn a_wrong_directive_on_the_command_line_is_named() {
    for kind in kinds() {
        for (args, word) in [(["--nosuch", "1"], "nosuch"), (["--timeout", "abc"], "timeout")] {
            let output = refused(kind, None, free_port(), &args);
            assert!(output.status.code().is_some_and(|code| code != 0), "{kind:?}: {}", output.status);
            assert!(said(&output).contains(word), "{}", said(&output));
        }
    }
}

#[test]
fn a_missing_file_or_folder_ends_the_start() {
    for kind in kinds() {
        let output = refused(kind, Some("/nonexistent/node.conf".as_ref()), free_port(), &[]);
        assert!(!output.status.success());
        assert!(said(&output).contains("/nonexistent/node.conf"), "{}", said(&output));
        let output = refused(kind, None, free_port(), &["--dir", "/nonexistent"]);
        assert!(!output.status.success());
        assert!(said(&output).contains("/nonexistent"), "{}", said(&output));
    }
}

#[test]
fn a_file_and_directives_together_the_later_wins() {
    let dir = fresh_dir();
    let file = dir.join("node.conf");
    fs::write(&file, "timeout 5\nmaxmemory 1gb\ntimeout 6\n").expect("a file");
    for kind in kinds() {
        let server = Server::start_with_file(kind, &file, &["--maxmemory", "2mb"]);
        crate::support::check(
            &mut server.connect(),
            &[("CONFIG GET timeout", "['timeout', '6']"), ("CONFIG GET maxmemory", "['maxmemory', '2097152']")],
        );
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn the_configuration_file_that_debian_ships_is_accepted() {
    let Ok(text) = fs::read_to_string("/etc/redis/redis.conf") else {
        eprintln!("no /etc/redis/redis.conf on this machine, nothing to accept");
        return;
    };
    let dir = fresh_dir();
    let file = dir.join("redis.conf");
    // What belongs to that service: its folders, its files, running in the background.
    let ours: String = text
        .lines()
        .filter(|line| {
            !["dir ", "logfile ", "pidfile ", "daemonize ", "include "].iter().any(|name| line.starts_with(name))
        })
        .map(|line| format!("{line}\n"))
        .collect();
    fs::write(&file, ours).expect("a file");
    for kind in kinds() {
        let server = Server::start_with_file(kind, &file, &[]);
        assert_eq!(server.connect().line("PING").to_string(), "+PONG");
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Starts slotcore with `io-backend io_uring` on a machine that `confine` has made unfit: it says so in one line on
/// stderr and ends, and never listened. Redis knows none of this.
fn refuses_machine(confine: impl FnOnce(&mut Command), expected: &str) {
    let (dir, args) = (fresh_dir(), ["--cores", "1", "--io-backend", "io_uring"].map(str::to_owned));
    let mut command = Server::command(Kind::Slotcore, None, free_port(), &dir, &args);
    confine(&mut command);
    let output = ended(&mut command);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
    let said = said(&output);
    assert_eq!(output.status.code(), Some(1), "{expected}: {said}");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(errors.lines().count(), 1, "{errors}");
    assert!(errors.contains(expected), "{errors}");
    assert!(!said.contains("Ready to accept connections") && !said.contains("panicked"), "{said}");
}

#[test]
fn a_machine_without_io_uring_is_refused_with_the_reason() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    for (error, expected) in [
        (libc::EPERM, "io_uring is forbidden here"),
        (libc::ENOSYS, "This kernel has no io_uring"),
        (libc::EINVAL, "io_uring lacks a feature"),
        (libc::ENOMEM, "memory for io_uring: 256 KiB are needed for 1 core(s)"),
    ] {
        refuses_machine(|command| deny_system_call(command, libc::SYS_io_uring_setup, error), expected);
    }
    // A profile that lets rings be made and not be used.
    for number in [libc::SYS_io_uring_enter, libc::SYS_io_uring_register] {
        refuses_machine(|command| deny_system_call(command, number, libc::EPERM), "io_uring is forbidden here");
        refuses_machine(|command| end_at_system_calls(command, &[number]), "io_uring is forbidden here");
    }
}

#[test]
fn an_old_kernel_is_refused_with_its_version() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    refuses_machine(pretend_old_kernel, "is too old: io_uring needs 6.1 or newer");
}

/// Starts slotcore with two cores and this `io-backend` on a machine that `confine` has changed. The node must serve on
/// epoll, with an append-only file, and end on SIGTERM. Returns the lines of its log that name io_uring.
fn serves_on_epoll(backend: &str, confine: impl FnOnce(&mut Command)) -> Vec<String> {
    let (dir, port) = (fresh_dir(), free_port());
    let args = ["--cores", "2", "--io-backend", backend, "--appendonly", "yes", "--appendfsync", "always"];
    let mut command = Server::command(Kind::Slotcore, None, port, &dir, &args.map(str::to_owned));
    confine(&mut command);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    let mut replies = String::new();
    holds_within(Duration::from_secs(20), || {
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else {
            return child.try_wait().expect("a status").is_some();
        };
        _ = stream.set_read_timeout(Some(Duration::from_secs(20)));
        _ = stream.write_all(b"INCR counter\r\nINFO server\r\nQUIT\r\n");
        _ = stream.read_to_string(&mut replies);
        true
    });
    if child.try_wait().expect("a status").is_none() {
        kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM).expect("a signal");
    }
    holds_within(Duration::from_secs(20), || child.try_wait().expect("a status").is_some());
    _ = child.kill();
    let output = child.wait_with_output().expect("the program's output");
    fs::remove_dir_all(&dir).expect("the folder can be removed");
    let said = said(&output);
    for expected in [":1\r\n$", "\nio_backend:epoll\r", "\nmultiplexing_api:epoll\r"] {
        assert!(replies.contains(expected), "{expected:?} is not in {replies:?}\n{said}");
    }
    assert_eq!(output.status.code(), Some(0), "{said}");
    said.lines().filter(|line| line.contains("io_uring")).map(str::to_owned).collect()
}

#[test]
fn a_machine_without_io_uring_gets_epoll_and_one_line_with_the_remedy() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let falls_back = |confine: &dyn Fn(&mut Command), remedy: &str| {
        let lines = serves_on_epoll("auto", confine);
        assert!(lines.len() == 1 && lines[0].contains("more CPU time") && lines[0].contains(remedy), "{lines:?}");
    };
    for number in IO_URING_CALLS {
        falls_back(&|command| deny_system_call(command, number, libc::EPERM), "seccomp profile");
        falls_back(&|command| end_at_system_calls(command, &[number]), "seccomp profile");
    }
    falls_back(&|command| deny_system_call(command, libc::SYS_io_uring_setup, libc::ENOSYS), "CONFIG_IO_URING");
    falls_back(&|command| deny_system_call(command, libc::SYS_io_uring_setup, libc::ENOMEM), "512 KiB are needed");
    falls_back(&pretend_old_kernel, "Upgrade the kernel");
}

#[test]
fn a_node_that_is_told_to_use_epoll_neither_tries_nor_mentions_io_uring() {
    if Kind::Slotcore.is_slotcore() {
        assert_eq!(serves_on_epoll("epoll", |command| end_at_system_calls(command, &IO_URING_CALLS)), [""; 0]);
    }
}

#[test]
fn io_uring_is_chosen_where_it_works_and_the_choice_is_immutable() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let server = Server::slotcore(&["--io-backend", "auto"]);
    let mut client = server.connect();
    for field in ["io_backend", "multiplexing_api"] {
        assert_eq!(client.info(field).as_deref(), Some("io_uring"), "{}", server.log());
    }
    assert!(client.line("CONFIG SET io-backend epoll").to_string().contains("immutable"));
}

#[test]
fn cpus_that_this_machine_lacks_are_no_reason_not_to_start() {
    for kind in kinds() {
        for list in ["0,1023", "1023"] {
            let server = Server::start(kind, &["--server_cpulist", list]);
            assert_eq!(server.connect().must("PING").to_string(), "+PONG", "{kind:?} {list}");
        }
    }
}

#[test]
fn a_kernel_without_ipv6_is_no_reason_not_to_start() {
    for kind in kinds() {
        for (addresses, starts) in [("* ::1", true), ("* -::*", true), ("::1", false), ("-::1", false)] {
            let (dir, port) = (fresh_dir(), free_port());
            let mut command = Server::command(kind, None, port, &dir, &["--bind", addresses].map(str::to_owned));
            deny_ipv6(&mut command);
            let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts");
            let mut has_ended = false;
            let is_decided = holds_within(Duration::from_secs(10), || {
                has_ended = child.try_wait().expect("a status").is_some();
                has_ended || TcpStream::connect(("127.0.0.1", port)).is_ok_and(answers_ping)
            });
            let _ = child.kill().and_then(|()| child.wait());
            fs::remove_dir_all(&dir).expect("the folder can be removed");
            assert!(is_decided && has_ended != starts, "{kind:?} --bind {addresses}");
        }
    }
}

#[test]
fn nobody_is_accepted_after_the_end() {
    for kind in kinds() {
        for _ in 0..3 {
            let mut server = Server::start(kind, &[]);
            server.signal(Signal::SIGKILL);
            server.wait_for_exit();
            let connected = TcpStream::connect(server.address());
            assert_eq!(connected.unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused, "{kind:?}");
        }
    }
}

/// What a service or a container has unless somebody thought of it: 8 MiB, or 64 KiB. Newer kernels count rings against it, those of a
/// process that was just killed included; older ones do not. A node that does not start says what it needs.
#[test]
fn lockable_memory_is_enough_or_the_node_says_what_it_needs() {
    let line = Kind::Slotcore.command_line();
    if !Kind::Slotcore.is_slotcore() || line.len() > 1 {
        return;
    }
    // Nobody may not reach the program where it was built.
    let dir = fresh_dir();
    let program = dir.join("slotcore");
    fs::copy(&line[0], &program).expect("a copy of the program");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).expect("a folder for everyone");
    let start = |bytes: u64, cores: u64, port: u16| {
        let mut command = Command::new(&program);
        let cores = cores.to_string();
        command.args(["--port", &port.to_string(), "--cores", &cores, "--save", ""]).current_dir(&dir);
        command.args(["--io-backend", "io_uring"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        limit_lockable_memory(&mut command, bytes);
        let mut child = None;
        // A process that another test was starting while the copy was written has it open for a moment.
        let has_begun = holds_within(Duration::from_secs(20), || match command.spawn() {
            Err(error) if error.kind() == std::io::ErrorKind::ExecutableFileBusy => false,
            begun => {
                child = Some(begun.expect("the program starts"));
                true
            }
        });
        assert!(has_begun, "the program is busy");
        child.expect("a child")
    };
    for (bytes, cores) in [(8 << 20, 24), (8 << 20, 24), (64 << 10, 2)] {
        let port = free_port();
        let mut child = start(bytes, cores, port);
        let mut has_ended = false;
        let serves = holds_within(Duration::from_secs(20), || {
            has_ended = child.try_wait().expect("a status").is_some();
            has_ended || TcpStream::connect(("127.0.0.1", port)).is_ok_and(answers_ping)
        });
        let _ = child.kill();
        let output = child.wait_with_output().expect("the program's output");
        assert!(serves && !(has_ended && bytes == 8 << 20), "{bytes}: {}", said(&output));
        if has_ended {
            let errors = String::from_utf8_lossy(&output.stderr);
            assert_eq!(errors.lines().count(), 1, "{errors}");
            let needed = "Too little lockable memory for io_uring: 512 KiB are needed for 2 core(s)";
            let counted = "The limit is 64 KiB for all processes of user 65534 together";
            assert!(errors.contains(needed) && errors.contains(counted), "{errors}");
        }
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

fn answers_ping(mut stream: TcpStream) -> bool {
    let mut reply = [0; 7];
    stream.write_all(b"PING\r\n").and_then(|()| stream.read_exact(&mut reply)).is_ok() && &reply == b"+PONG\r\n"
}

/// With two cores, at most 1 % of one CPU over the window that `SLOTCORE_IDLE_SECONDS` asks for. Without it the window is 5 s
/// and the machine is busy with other tests, so that only a core that spins is caught: 10 %.
#[test]
fn an_idle_node_uses_next_to_no_cpu() {
    let window = Duration::from_secs(number_from_env("SLOTCORE_IDLE_SECONDS", 5));
    let percent = if std::env::var_os("SLOTCORE_IDLE_SECONDS").is_some() { 1 } else { 10 };
    let server = Server::slotcore(&["--cores", "2"]);
    let mut client = server.connect();
    let lines: Vec<String> = (0..1000).map(|n| format!("SET key:{n} value EX 10000")).collect();
    client.pipeline(&lines);
    std::thread::sleep(Duration::from_secs(1));
    let (ticks, start) = (server.cpu_ticks(), Instant::now());
    std::thread::sleep(window);
    let used_ms = (server.cpu_ticks() - ticks) * 10;
    let allowed_ms = u64::try_from(start.elapsed().as_millis()).expect("a short window") / 100 * percent;
    // A tick is 10 ms, so that a short window cannot be judged finer than this.
    assert!(used_ms <= allowed_ms.max(10) + 10, "{used_ms} ms of CPU in {window:?}, allowed {allowed_ms}");
    assert_eq!(client.line("PING").to_string(), "+PONG");
}

#[test]
fn version_and_help_are_printed() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let line = Kind::Slotcore.command_line();
    for flag in ["--version", "--help"] {
        let output =
            std::process::Command::new(&line[0]).args(&line[1..]).arg(flag).output().expect("the program runs");
        assert!(output.status.success());
        assert!(said(&output).contains("slotcore"), "{}", said(&output));
    }
}

#[test]
fn the_log_says_the_mode_and_the_port() {
    for kind in kinds() {
        let server = Server::start(kind, &["--cluster-enabled", "yes", "--databases", "16"]);
        let says =
            |line: &str| assert!(server.log().contains(line), "{kind:?} does not say '{line}': {}", server.log());
        says(&format!("Running mode=cluster, port={}.", server.port));
        says("Ready to accept connections");
        assert!(!server.log().contains("databases"), "{}", server.log());
    }
}
