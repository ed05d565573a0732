//! `slotcore top` in a real terminal, which tmux provides. The unit tests of `admin::top` check the layout in detail.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::admin::{ended, program, three};
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, holds_within};

const SCREEN_LIMIT: Duration = Duration::from_secs(30);
/// Between two looks at the screen, each of which starts a process.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Runs `slotcore top`, says whether it has restored the terminal's modes, and keeps the window open.
const SCRIPT: &str = r#"
modes=$(stty -g)
sh -c 'echo $$ > pid; exec "$0" top "$1"' "$0" "$1"
echo "exit code $?"
[ "$(stty -g)" = "$modes" ] && echo "modes restored"
read line
"#;

/// A tmux server of its own, with one window of 80 columns in which `slotcore top` runs.
struct Terminal {
    dir: PathBuf,
}

impl Terminal {
    fn start(address: &str, variable: &str) -> Terminal {
        let terminal = Terminal { dir: fresh_dir() };
        let window = ["new-session", "-d", "-x", "80", "-y", "24"];
        terminal.tmux(&[&window[..], &["env", variable, "sh", "-c", SCRIPT, &program(), address]].concat());
        terminal
    }

    fn command(&self) -> Command {
        let mut tmux = Command::new("tmux");
        tmux.args(["-u", "-f", "/dev/null", "-S"]).arg(self.dir.join("socket")).current_dir(&self.dir);
        tmux.env_remove("TMUX").env_remove("REDISCLI_AUTH");
        tmux
    }

    fn tmux(&self, words: &[&str]) -> String {
        let output = self.command().args(words).output().expect("tmux is installed");
        assert!(output.status.success(), "tmux {words:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn press(&self, keys: &[&str]) -> &Terminal {
        self.tmux(&[&["send-keys"], keys].concat());
        self
    }

    /// Waits until the screen has all of `parts`. Any number of blanks counts as one.
    #[track_caller]
    fn shows(&self, parts: &[&str]) -> &Terminal {
        let mut screen = String::new();
        let is_shown = holds_within(SCREEN_LIMIT, || {
            std::thread::sleep(LOOK_INTERVAL);
            screen = self.tmux(&["capture-pane", "-p"]);
            let words = screen.split_whitespace().collect::<Vec<_>>().join(" ");
            parts.iter().all(|part| words.contains(part))
        });
        assert!(is_shown, "not all of {parts:?} in\n{screen}");
        self
    }

    fn has_colors(&self) -> bool {
        self.tmux(&["capture-pane", "-p", "-e"]).contains("38;5;")
    }

    #[track_caller]
    fn must_be_restored(&self) {
        self.shows(&["exit code 0 modes restored"]);
        assert_eq!(self.tmux(&["display-message", "-p", "#{alternate_on} #{cursor_flag}"]), "0 1\n");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.command().arg("kill-server").output();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn a_cluster_is_shown_at_80_and_200_columns_also_while_a_node_is_silent() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let servers = three();
    let addresses: Vec<String> = servers.iter().map(Server::address).collect();
    let mut client = servers[0].connect();
    client.must("CONFIG SET slowlog-log-slower-than 0");
    assert!(!client.cmd(&["SET", "{3560}\x1b]2;injected\x07", "v"]).is_error());
    client.must("CONFIG SET slowlog-log-slower-than -1");
    let key = r"{3560}\x1b]2;injected\x07";

    let terminal = Terminal::start(&addresses[1], "NO_COLOR=");
    let rows: Vec<String> = addresses.iter().map(|address| format!("{address} primary up")).collect();
    terminal.shows(&[
        "3/3 up 1 key ",
        "Requests",
        &rows[0],
        &rows[1],
        &rows[2],
        "has no replica",
        "$ slotcore cluster",
    ]);
    assert!(terminal.has_colors());
    terminal.press(&["Enter"]).shows(&["Core Busy"]).press(&["3"]).shows(&[&format!("SET {key}")]);

    terminal.tmux(&["resize-window", "-x", "200", "-y", "50"]);
    terminal.shows(&["Core Busy", "slot 0: 1", key, "by memory", "the hottest keys"]);
    terminal.press(&["5", "Enter"]).shows(&[&format!("string {key}"), "1 of 1 keys measured"]);
    assert!(!terminal.tmux(&["display-message", "-p", "#{pane_title}"]).contains("injected"));

    servers[0].signal(Signal::SIGSTOP);
    terminal.press(&["Enter"]).shows(&["Sampling"]).press(&["?"]).shows(&["Move by a row"]);
    terminal.press(&["?", "BSpace"]).shows(&["2/3 up", "Round trip", "10923-16383"]);
    terminal.press(&["q"]).must_be_restored();
    servers[0].signal(Signal::SIGCONT);
}

#[test]
fn a_standalone_node_is_shown_without_colors_until_a_signal_arrives() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let server = Server::slotcore(&[]);
    let terminal = Terminal::start(&server.address(), "NO_COLOR=1");
    terminal.shows(&["1/1 up", "standalone", &format!("{} primary up", server.address())]);
    assert!(!terminal.has_colors());
    let pid = fs::read_to_string(terminal.dir.join("pid")).expect("the file with the process id");
    kill(Pid::from_raw(pid.trim().parse().expect("a process id")), Signal::SIGTERM).expect("the process runs");
    terminal.must_be_restored();

    let piped = ended(Command::new(program()).args(["top", &server.address()]), "").must(1, &["needs a terminal"]);
    assert!(piped.out.is_empty(), "{}", piped.all());
    ended(Command::new(program()).arg("top"), "").must(2, &["host:port"]);
}
