//! Settings that protect: each is obeyed, or ends the start. And what keeps others on the same machine, or behind a browser, out.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, check, holds_within, uninterrupted};

const LIMIT: Duration = Duration::from_secs(20);

/// What a start says that must fail, with these lines in its file.
fn refusal(lines: &str) -> String {
    let dir = fresh_dir();
    let file = dir.join("node.conf");
    fs::write(&file, lines).expect("a file");
    let output = Server::command(Kind::Slotcore, Some(&file), free_port(), &dir, &[]).output().expect("a start");
    fs::remove_dir_all(&dir).expect("the folder can be removed");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{lines}: {said}");
    said
}

#[test]
fn what_would_protect_and_cannot_be_obeyed_ends_the_start_with_its_line() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    for line in [
        "user default on >secret ~app:* &* +@nosuch",
        "user alice on #secret ~app:* +get",
        "aclfile /no/such/users.acl",
        "tls-port 6380",
        "tls-replication yes",
        "tls-cluster yes",
        "rename-command nosuch x",
    ] {
        let said = refusal(&format!("# a node\n{line}\n"));
        let shown = if line.starts_with("user") { "user (redacted)" } else { line };
        assert!(said.contains("at line 2 of ") && said.contains(&format!("node.conf\n>>> '{shown}'\n")), "{said}");
        assert!(!said.contains("secret"), "{said}");
    }
}

#[test]
fn a_name_that_a_new_command_has_stays_with_the_renamed_one() {
    let server = Server::slotcore(&["--rename-command", "DBSIZE", "DIGEST"]);
    check(&mut server.connect(), &[("SET a b", "+OK"), ("DIGEST", ":1")]);
    assert!(holds_within(Duration::from_secs(10), || server.log().contains("the new command DIGEST is not available")));
}

/// The file that CONFIG REWRITE of a Redis with a password leaves, without the line of requirepass.
#[test]
fn the_password_of_a_line_for_the_default_user_is_asked_for() {
    let dir = fresh_dir();
    let (file, included) = (dir.join("node.conf"), dir.join("users.conf"));
    let secret = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    let line = format!("user default on sanitize-payload #{secret} ~* &* +@all\n");
    fs::write(&included, &line).expect("a file");
    let include = format!("{line}include {}\n", included.display());
    for (kind, text) in [(Kind::Slotcore, &line), (Kind::Slotcore, &include), (Kind::Redis, &line)] {
        fs::write(&file, text).expect("a file");
        let mut server = Server::start_with_file(kind, &file, &[]);
        check(
            &mut server.connect(),
            &[
                ("GET a", "-NOAUTH Authentication required."),
                ("AUTH other", "-WRONGPASS invalid username-password pair or user is disabled."),
                ("AUTH secret", "+OK"),
                ("CONFIG SET requirepass other", "+OK"),
                ("CONFIG REWRITE", "+OK"),
            ],
        );
        server.restart();
        check(
            &mut server.connect(),
            &[("AUTH default other", "+OK"), ("CONFIG SET requirepass ''", "+OK"), ("CONFIG REWRITE", "+OK")],
        );
        server.restart();
        check(&mut server.connect(), &[("GET a", "nil")]);
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn commands_have_the_names_that_they_were_given() {
    const LONG: &str = "b840fc02d524045429941cc15f59e41cb7be6c52";
    let dir = fresh_dir();
    let file = dir.join("node.conf");
    let lines = format!(
        "rename-command FLUSHALL \"\"\nrename-command CONFIG {LONG}\nrename-command DEL ''\nrename-command ACL ''\n"
    );
    fs::write(&file, lines).expect("a file");
    for kind in [Kind::Slotcore, Kind::Redis] {
        let args = ["--rename-command", "SET", "Put", "--appendonly", "yes", "--appendfsync", "always"];
        let mut server = Server::start_with_file(kind, &file, &args);
        let config = |words: &str| format!("{LONG} {words}");
        let upper = LONG.to_uppercase();
        check(
            &mut server.connect(),
            &[
                ("FLUSHALL", "-ERR unknown command 'FLUSHALL', with args beginning with: "),
                ("CONFIG GET port", "-ERR unknown command 'CONFIG', with args beginning with: 'GET' 'port' "),
                (&config("GET maxclients"), "['maxclients', '10000']"),
                (&config("nosuch"), &format!("-ERR unknown subcommand 'nosuch'. Try {upper} HELP.")),
                ("SET a b", "-ERR unknown command 'SET', with args beginning with: 'a' 'b' "),
                ("PUT a", "-ERR wrong number of arguments for 'set' command"),
                ("PUT a 1", "+OK"),
                ("PUT short 1 PX 1", "+OK"),
                ("MULTI", "+OK"),
                ("put b 2", "+QUEUED"),
                ("EXEC", "[+OK]"),
                ("EVAL return(redis.call('put',KEYS[1],'3')) 1 c", "+OK"),
                ("COMMAND INFO set flushall", "[nil, nil]"),
                ("COMMAND GETKEYS put k v", "['k']"),
                ("COMMAND LIST FILTERBY PATTERN flushall", "[]"),
                ("COMMAND LIST FILTERBY PATTERN set", "['set']"),
            ],
        );
        let mut client = server.connect();
        assert!(client.line(&config("HELP")).to_string().contains(&format!("{upper} <subcommand>")));
        assert!(
            client.line("MULTI").to_string() == "+OK" && client.line("FLUSHALL").to_string().starts_with("-ERR unk")
        );
        assert!(client.line("EXEC").to_string().starts_with("-EXECABORT"));
        // The node itself records DEL, which clients have lost. Redis cannot read that again.
        assert!(holds_within(LIMIT, || client.line("DBSIZE").to_string() == ":3"));
        if kind.is_slotcore() {
            server.restart();
            let mut client = server.connect();
            assert!(holds_within(LIMIT, || client.info("loading").as_deref() == Some("0")));
            check(&mut client, &[("MGET a b c short", "['1', '2', '3', nil]")]);
        }
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn a_node_is_ready_whatever_cluster_is_called() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let server = Server::slotcore(&["--cluster-enabled", "yes", "--rename-command", "CLUSTER", "CL"]);
    let is_ready = || {
        let mut command = Command::new(&Kind::Slotcore.command_line()[0]);
        command.args(["health", &server.address()]).output().expect("the program runs").status.success()
    };
    assert!(is_ready(), "a node without a cluster");
    // One node with a slot too few: the cluster is down.
    server.connect().must("CL ADDSLOTSRANGE 1 16383");
    assert!(holds_within(LIMIT, || !is_ready()), "a node whose cluster is down");
    server.connect().must("CL ADDSLOTS 0");
    assert!(holds_within(LIMIT, is_ready), "a node whose cluster is up");
}

#[test]
fn a_replica_and_its_primary_may_know_a_command_by_one_new_name() {
    let renamed = ["--rename-command", "SET", "Put", "--repl-diskless-sync-delay", "0"];
    let primary = Server::slotcore(&renamed);
    let replica = Server::slotcore(&[&renamed[..], &["--replicaof", "127.0.0.1", &primary.port.to_string()]].concat());
    let mut reader = replica.connect();
    assert!(holds_within(LIMIT, || reader.info("master_link_status").as_deref() == Some("up")));
    check(&mut primary.connect(), &[("PUT a 1", "+OK"), ("PUT a 2 EX 100", "+OK"), ("WAIT 1 10000", ":1")]);
    check(&mut reader, &[("GET a", "'2'")]);
}

#[test]
fn an_http_request_ends_the_connection_and_nothing_in_it_runs() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let server = Server::start(kind, &[]);
        for head in ["POST / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nhost: 127.0.0.1\r\n"] {
            let mut web = TcpStream::connect(server.address()).expect("a connection");
            web.write_all(format!("{head}\r\nSET fromweb 1\r\n").as_bytes()).expect("a request");
            let mut answer = Vec::new();
            // What was not read when the connection ends may reset it.
            let ended = web.read_to_end(&mut answer);
            assert!(ended.is_ok() || ended.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset));
            assert!(!answer.ends_with(b"+OK\r\n"), "{}", String::from_utf8_lossy(&answer));
        }
        check(&mut server.connect(), &[("GET fromweb", "nil")]);
        assert!(server.log().contains("Possible SECURITY ATTACK detected"), "{}", server.log());
    }
}

/// A server that other users look at; dropped, it is killed.
struct Watched(Child);

impl Drop for Watched {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn other_users_read_no_password_and_write_no_file() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let (dir, port) = (fresh_dir(), free_port());
    let args = "--requirepass SECRET --masterauth SECRET --cluster-enabled yes --appendonly yes --unixsocket u.sock --pidfile node.pid --logfile log";
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    let plain = Server::command(Kind::Slotcore, None, port, &dir, &args);
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$0\" \"$@\""]).arg(plain.get_program()).args(plain.get_args());
    command.current_dir(&dir).stdin(Stdio::null()).stdout(Stdio::null());
    let node = Watched(command.spawn().expect("the program starts"));
    let mut client = None;
    assert!(holds_within(LIMIT, || {
        client = Client::connect(&format!("127.0.0.1:{port}")).ok();
        client.is_some()
    }));
    let mut client = client.expect("a connection");
    check(&mut client, &[("AUTH SECRET", "+OK"), ("SAVE", "+OK")]);
    let pid = node.0.id();
    let title = || fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("a command line");
    assert!(!title().contains("SECRET") && title().contains(&format!(" *:{port} [cluster]")), "{}", title());
    check(&mut client, &[("CONFIG SET proc-title-template here:{port}", "+OK")]);
    assert_eq!(title().trim_end_matches('\0'), format!("here:{port}"));
    assert_eq!(fs::read_to_string(dir.join("node.pid")).expect("a pidfile"), format!("{pid}\n"));

    let mut folders = vec![dir.clone()];
    let mut files_count = 0;
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry")) {
            let (path, mode) = (entry.path(), entry.metadata().expect("its permissions").permissions().mode() & 0o777);
            if path.ends_with("u.sock") {
                assert_eq!(mode, 0o777, "who may connect is for the umask to say");
                continue;
            }
            assert_eq!(mode & 0o022, 0, "{}: {mode:o}", path.display());
            files_count += 1;
            if path.is_dir() {
                folders.push(path);
            }
        }
    }
    assert!(
        files_count >= 7,
        "{files_count}: dump.rdb, nodes.conf, node.pid, log, a folder, a base and a manifest at least"
    );
    drop(node);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Answers two requests as a container engine: one about the container that asks, which it does not know without an answer for that,
/// and one about all containers. There is one, with a node and these labels.
fn answer_as_engine(engine: &UnixListener, own: Option<&str>, node_port: u16, labels: &str) {
    for _ in 0..2 {
        let (mut stream, _) = engine.accept().expect("a request");
        let mut request = [0; 512];
        let length = uninterrupted(|| stream.read(&mut request)).expect("a request");
        let answer = match (request[..length].starts_with(b"GET /containers/json "), own) {
            (false, None) => "HTTP/1.0 404 Not Found\r\n\r\n{}".to_owned(),
            (false, Some(own)) => format!("HTTP/1.0 200 OK\r\n\r\n{own}"),
            (true, _) => format!(
                r#"HTTP/1.0 200 OK{0}{0}[{{"Labels": {{"slotcore.announce": "{node_port}"{labels}}},
                "Ports": [{{"PrivatePort": {node_port}, "PublicPort": 1}}, {{"PrivatePort": {1}, "PublicPort": 2}}],
                "NetworkSettings": {{"Networks": {{"a": {{"IPAddress": "127.0.0.1", "Gateway": "127.0.0.1"}}}}}}}}]"#,
                "\r\n",
                node_port + 10_000
            ),
        };
        stream.write_all(answer.as_bytes()).expect("an answer");
    }
}

#[test]
fn announce_says_no_password_without_a_project() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let no_project = r#"{"Config": {"Labels": {}}, "NetworkSettings": {"Networks": {}}}"#;
    for (own, labels) in [(None, r#", "com.docker.compose.project": "theirs""#), (Some(no_project), "")] {
        let (dir, port) = (fresh_dir(), free_port());
        let node = TcpListener::bind(("127.0.0.1", port)).expect("a port");
        node.set_nonblocking(true).expect("a listener that does not wait");
        let socket = dir.join("engine");
        let engine = UnixListener::bind(&socket).expect("a socket");
        std::thread::spawn(move || answer_as_engine(&engine, own, port, labels));
        let mut command = Command::new(&Kind::Slotcore.command_line()[0]);
        command.args(["announce", "--once", "--socket"]).arg(&socket).env("REDISCLI_AUTH", "secret");
        let output = command.output().expect("the program runs");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(node.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "a node was asked");
        assert!(output.status.code() == Some(1) && said.contains("--project"), "{said}");
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}
