//! Users in the configuration file and in the `aclfile`, and replicas that log in as one.

use std::fs;
use std::path::PathBuf;

use super::{LIMIT, NO_KEY};
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, Value, check, holds_within};

/// A file that is removed at the end of the test.
struct File(PathBuf);

impl File {
    fn with(text: &str) -> File {
        let file = File(fresh_dir().join("file"));
        file.write(text);
        file
    }

    fn write(&self, text: &str) {
        fs::write(&self.0, text).expect("a file");
    }

    fn path(&self) -> &str {
        self.0.to_str().expect("a path")
    }
}

impl Drop for File {
    fn drop(&mut self) {
        _ = self.0.parent().map(fs::remove_dir_all);
    }
}

fn users(client: &mut Client) -> Vec<String> {
    client.must("ACL LIST").items().iter().map(Value::text).collect()
}

const RULES: [&str; 3] = [
    "ACL SETUSER a on >x >y ~k:* %R~r &c +@read -keys +config|get +select|0 (+set %W~w)",
    "ACL SETUSER b off nopass allchannels +@all -@dangerous -module",
    "ACL SETUSER default -flushall",
];

#[test]
fn users_come_back_from_either_file_and_redis_reads_them_too() {
    let (aclfile, configuration) = (File::with(""), File::with(""));
    for (line, text) in [("ACL SAVE", format!("aclfile {}", aclfile.path())), ("CONFIG REWRITE", String::new())] {
        for kinds in [[Kind::Slotcore, Kind::Slotcore], [Kind::Redis, Kind::Slotcore], [Kind::Slotcore, Kind::Redis]] {
            aclfile.write("");
            configuration.write(&text);
            let writer = Server::start_with_file(kinds[0], &configuration.0, &[]);
            let mut admin = writer.connect();
            RULES.iter().chain([&line]).for_each(|line| _ = admin.must(line));
            let written = fs::read_to_string(&configuration.0).expect("a file");
            let kept: Vec<&str> =
                written.lines().filter(|line| line.starts_with("user ") || line.starts_with("aclfile ")).collect();
            configuration.write(&kept.join("\n"));
            let reader = Server::start_with_file(kinds[1], &configuration.0, &[]);
            let mut client = reader.connect();
            assert!(kinds[0] != kinds[1] || users(&mut client) == users(&mut admin));
            let table =
                [("FLUSHALL", "-NOPERM..."), ("AUTH b x", "-WRONGPASS..."), ("AUTH a y", "+OK"), ("SET w 1", "+OK")];
            check(&mut client, &table);
            check(
                &mut client,
                &[("GET r", "nil"), ("GET w", "-NOPERM..."), ("KEYS *", "-NOPERM..."), ("SELECT 0", "+OK")],
            );
        }
    }
}

#[test]
fn acl_load_takes_the_whole_file_or_nothing() {
    let aclfile = File::with("user kept on nopass ~* +@all\nuser gone on nopass +@all\n");
    let server = Server::slotcore(&["--aclfile", aclfile.path(), "--requirepass", "x"]);
    let [mut admin, mut kept, mut gone] = ["default", "kept", "gone"].map(|user| {
        let mut client = server.connect();
        client.must(&format!("AUTH {user} x"));
        client
    });
    let before = users(&mut admin);
    aclfile.write("user new on\nuser kept on >hidden +nosuch\n");
    let error = admin.line("ACL LOAD").to_string();
    assert!(error.contains("file:2: Error in applying operation '+nosuch'") && !error.contains("hidden"), "{error}");
    fs::remove_file(&aclfile.0).expect("the file is there");
    check(&mut admin, &[("ACL LOAD", "-ERR Error loading ACLs, opening file...")]);
    assert_eq!(users(&mut admin), before);
    aclfile.write("user kept on nopass ~a +@all\n");
    admin.must("ACL LOAD");
    assert!(gone.is_closed());
    check(&mut kept, &[("GET a", "nil"), ("GET b", NO_KEY), ("ACL LOAD", "+OK"), ("GET a", "nil")]);
    admin.must("PING");
    check(&mut server.connect(), &[("GET a", "-NOAUTH Authentication required.")]);
}

#[test]
fn rules_name_a_renamed_command_by_its_own_name() {
    let configuration = File::with("rename-command get fetch\nuser default on nopass ~* +@all -get\n");
    let server = Server::start_with_file(Kind::Slotcore, &configuration.0, &[]);
    let refused = "-NOPERM User default has no permissions to run the 'get' command";
    check(
        &mut server.connect(),
        &[("FETCH a", refused), ("ACL SETUSER default +fetch", "-ERR Error in ACL SETUSER...")],
    );
}

#[test]
fn a_replica_logs_in_as_its_user_and_applies_what_its_own_users_may_not_do() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let mut admin = primary.connect();
    admin.must("ACL SETUSER replica on >x +ping +replconf +psync");
    admin.must("ACL SETUSER default off");
    let replica = Server::slotcore(&["--primaryuser", "replica", "--primaryauth", "x"]);
    let mut client = replica.connect();
    client.must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
    client.must("ACL SETUSER default -@write");
    assert!(holds_within(LIMIT, || client.info("master_link_status").as_deref() == Some("up")));
    check(&mut admin, &[("SET a 1", "+OK"), ("WAIT 1 0", ":1")]);
    check(&mut client, &[("GET a", "'1'")]);
    admin.must("ACL DELUSER replica");
    assert!(holds_within(LIMIT, || client.info("master_link_status").as_deref() == Some("down")));
}

#[test]
fn an_aclfile_that_is_a_pipe_is_read_once() {
    let pipe = File(fresh_dir().join("pipe"));
    nix::unistd::mkfifo(&pipe.0, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    let path = pipe.0.clone();
    std::thread::spawn(move || fs::write(path, "user default on >x ~* &* +@all"));
    let server = Server::slotcore(&["--aclfile", pipe.path()]);
    check(&mut server.connect(), &[("PING", "-NOAUTH..."), ("AUTH x", "+OK"), ("ACL LOAD", "-ERR ...")]);
    check(&mut server.connect(), &[("PING", "-NOAUTH...")]);
}
