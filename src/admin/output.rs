//! What the user sees: lines and tables on standard output, errors on standard error, one line that shows progress, and a
//! question.
//!
//! A reader that goes away (`| head`) is no reason to stop: what cannot be written is left out.

use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

/// Between two lines of progress where they cannot be rewritten.
const PLAIN_INTERVAL: Duration = Duration::from_secs(5);

/// What a command has to say, for a reader within this process.
#[derive(Debug, PartialEq)]
pub enum Message {
    Line(String),
    /// The share of the work that is done, from 0 to 1, and the figures behind it.
    Progress(f64, String),
}

pub struct Output {
    /// Gets everything instead of standard output and standard error.
    reader: Option<Sender<Message>>,
    is_terminal: bool,
    /// What is being waited for.
    stage: String,
    /// The cursor stands behind a line of progress.
    is_line_open: bool,
    told_at: Instant,
}

impl Output {
    pub fn new() -> Output {
        let is_terminal = io::stdout().is_terminal();
        Output { reader: None, is_terminal, stage: String::new(), is_line_open: false, told_at: Instant::now() }
    }

    /// Returns an output that sends everything to `reader`. Nobody answers its questions, so the answer is no.
    pub fn to(reader: Sender<Message>) -> Output {
        Output { reader: Some(reader), is_terminal: false, ..Output::new() }
    }

    /// Sends a message if there is a reader, and returns whether there is one.
    fn forward(&self, message: impl FnOnce() -> Message) -> bool {
        self.reader.as_ref().map(|reader| reader.send(message())).is_some()
    }

    /// A line, or several.
    pub fn line(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// A line of any bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        if self.forward(|| Message::Line(String::from_utf8_lossy(bytes).into_owned())) {
            return;
        }
        self.close_line();
        let mut out = io::stdout().lock();
        let _ = out.write_all(bytes).and_then(|()| out.write_all(b"\n")).and_then(|()| out.flush());
    }

    /// Something that the user should know and that does not end the command.
    pub fn warning(&mut self, line: &str) {
        self.complain("warning", line);
    }

    pub fn error(&mut self, line: &str) {
        self.complain("error", line);
    }

    fn complain(&mut self, kind: &str, line: &str) {
        if self.forward(|| Message::Line(format!("{kind}: {line}"))) {
            return;
        }
        self.close_line();
        let _ = writeln!(io::stderr(), "{kind}: {line}");
    }

    /// Something begins that takes a while.
    pub fn begin(&mut self, stage: &str) {
        stage.clone_into(&mut self.stage);
        if self.is_terminal {
            self.rewrite(stage);
        } else {
            self.line(stage);
        }
        self.told_at = Instant::now();
    }

    /// How far what has begun has come: at once on a terminal, now and then elsewhere.
    pub fn progress(&mut self, detail: &str) {
        let text = format!("{}: {detail}", self.stage);
        if self.is_terminal {
            self.rewrite(&text);
        } else if self.told_at.elapsed() >= PLAIN_INTERVAL {
            self.told_at = Instant::now();
            self.line(&text);
        }
    }

    /// As `progress`, with a bar: `done` of 1. Nothing is behind it but the detail where there is no terminal.
    pub fn bar(&mut self, done: f64, detail: &str) {
        if self.is_terminal {
            self.rewrite(&format!("[{}] {detail}", bar(done)));
        } else if !self.forward(|| Message::Progress(done, detail.to_owned())) {
            self.progress(detail);
        }
    }

    /// Asks for a line on standard input. `None` at its end.
    pub fn question(&mut self, question: &str) -> Option<String> {
        if self.forward(|| Message::Line(question.to_owned())) {
            return None;
        }
        self.close_line();
        let mut out = io::stdout().lock();
        let _ = write!(out, "{question} ").and_then(|()| out.flush());
        let mut answer = String::new();
        let read = io::stdin().lock().read_line(&mut answer).unwrap_or(0);
        if !answer.ends_with('\n') {
            let _ = writeln!(out);
        }
        (read > 0).then(|| answer.trim().to_owned())
    }

    /// Puts `text` in the place of the line of progress.
    fn rewrite(&mut self, text: &str) {
        let mut out = io::stdout().lock();
        // Back to the line's beginning, and clear to its end.
        let _ = write!(out, "\r{text}\x1b[K").and_then(|()| out.flush());
        self.is_line_open = true;
    }

    fn close_line(&mut self) {
        if std::mem::take(&mut self.is_line_open) {
            let _ = writeln!(io::stdout());
        }
    }

    /// Asks for `yes` on standard input; everything else, its end too, is no.
    pub fn ask(&mut self, question: &str) -> bool {
        self.question(&format!("{question} (type 'yes' to accept):")).is_some_and(|answer| answer == "yes")
    }
}

/// Columns as wide as their widest cell, two blanks apart. Numbers stand to the right where a column has nothing else.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let column = |number: usize| rows.iter().map(move |row| row.get(number).map_or("", String::as_str));
    let widths: Vec<(usize, bool)> = head
        .iter()
        .enumerate()
        .map(|(number, name)| {
            let widest = column(number).map(|cell| cell.chars().count()).max().unwrap_or(0);
            let is_number = |cell: &str| cell == "-" || cell.bytes().all(|byte| byte.is_ascii_digit());
            (widest.max(name.chars().count()), column(number).all(is_number))
        })
        .collect();
    let head: Vec<String> = head.iter().map(|name| (*name).to_owned()).collect();
    let lines =
        std::iter::once(&head).chain(rows).map(|row| {
            let cells = row.iter().zip(&widths).map(|(cell, (width, is_number))| {
                if *is_number { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
            });
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        });
    lines.collect::<Vec<_>>().join("\n")
}

/// So many characters a bar has.
const BAR_LEN: usize = 30;

fn bar(done: f64) -> String {
    let full = (done.clamp(0.0, 1.0) * BAR_LEN as f64) as usize;
    "#".repeat(full) + &".".repeat(BAR_LEN - full)
}

/// `42 s`, `3 min 20 s`, `2 h 5 min`; nothing below a second is told but of the first ones.
pub fn duration(seconds: f64) -> String {
    let whole = seconds.max(0.0) as u64;
    match whole {
        0..=9 => format!("{:.1} s", seconds.max(0.0)),
        10..=59 => format!("{whole} s"),
        60..=3599 => format!("{} min {} s", whole / 60, whole % 60),
        _ => format!("{} h {} min", whole / 3600, whole % 3600 / 60),
    }
}

/// `512 B`, `1.50 MiB`.
pub fn bytes(value: f64) -> String {
    scaled(value, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"])
}

/// Each of `units` is `step` times the one before it. Values in the first unit have no fraction.
pub fn scaled(mut value: f64, step: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < units.len() {
        (value, unit) = (value / step, unit + 1);
    }
    let decimals = match value {
        _ if unit == 0 => 0,
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    format!("{value:.decimals$}{}", units[unit])
}

/// `1 slot`, `2 slots`.
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// `1 key`, `2 keys`.
pub fn keys(number: u64) -> String {
    count(usize::try_from(number).unwrap_or(usize::MAX), "key")
}

/// `bytes` as lower-case hex digits.
pub fn hex_text(bytes: &[u8]) -> String {
    let mut digits = Vec::new();
    crate::base::hex::encode(bytes, &mut digits);
    String::from_utf8_lossy(&digits).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_numbers_stand_to_the_right() {
        let rows = [["a", "7", "-"], ["longer", "123", "x"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&["Node", "N", "Last"], &rows), "Node      N  Last\na         7  -\nlonger  123  x");
    }

    #[test]
    fn bars_and_durations_are_readable() {
        assert_eq!(bar(0.5), format!("{}{}", "#".repeat(15), ".".repeat(15)));
        assert_eq!((bar(-1.0).len(), bar(7.0)), (BAR_LEN, "#".repeat(BAR_LEN)));
        let durations = [0.04, 42.7, 200.0, 7500.0, -3.0].map(duration);
        assert_eq!(durations, ["0.0 s", "42 s", "3 min 20 s", "2 h 5 min", "0.0 s"]);
    }

    #[test]
    fn counts_have_their_noun() {
        assert_eq!([count(0, "node"), count(1, "node"), count(2, "node")], ["0 nodes", "1 node", "2 nodes"]);
    }
}
