//! The terminal: raw mode and the alternate screen, input, and signals.
//!
//! The terminal is restored when the [`Screen`] is dropped, while the program is suspended, and on a panic.

use std::io::{self, IsTerminal, Stdout, Write};
use std::mem::ManuallyDrop;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use ratatui::backend::TermionBackend;
use ratatui::termion::raw::{IntoRawMode, RawTerminal};
use ratatui::termion::screen::{ToAlternateScreen, ToMainScreen};
use ratatui::termion::{cursor, style};
use ratatui::{Frame, Terminal};

use super::keys::{self, Key};
use crate::config::process_variable;

/// The exit code of a Rust program whose main thread panics.
const EXIT_PANIC: i32 = 101;
const SIGNALS: [(Signal, Event); 7] = [
    (Signal::SIGINT, Event::Quit),
    (Signal::SIGTERM, Event::Quit),
    (Signal::SIGHUP, Event::Quit),
    (Signal::SIGQUIT, Event::Quit),
    (Signal::SIGTSTP, Event::Suspend),
    (Signal::SIGWINCH, Event::Redraw),
    (Signal::SIGCONT, Event::Redraw),
];

/// Something that the user or the system has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Key(Key),
    /// The terminal has a new size, or may show something else.
    Redraw,
    Suspend,
    Quit,
}

/// Whether standard input and output are a terminal that can move its cursor.
pub fn is_available() -> bool {
    io::stdin().is_terminal()
        && io::stdout().is_terminal()
        && process_variable("TERM").is_none_or(|name| name != b"dumb")
}

/// The signals that would otherwise end or stop the program with the terminal in raw mode.
pub struct Signals(SignalFd);

impl Signals {
    /// Blocks the signals. Call it before the first thread starts, since threads inherit what is blocked.
    ///
    /// # Errors
    /// No more file descriptors.
    pub fn take() -> io::Result<Signals> {
        let signals = SigSet::from_iter(SIGNALS.map(|(signal, _)| signal));
        signals.thread_block()?;
        Ok(Signals(SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?))
    }

    /// Returns the signals that have arrived. Never blocks.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn pending(&self) -> io::Result<Vec<Event>> {
        let mut events = Vec::new();
        while let Some(arrived) = self.0.read_signal()? {
            let known = SIGNALS.iter().find(|(signal, _)| *signal as u32 == arrived.ssi_signo);
            events.extend(known.map(|(_, event)| *event));
        }
        Ok(events)
    }
}

/// The terminal, while this program has it. Its methods fail with the errors of the terminal.
pub struct Screen {
    /// Its `drop` would only show the cursor, and it panics if the terminal has hung up.
    terminal: ManuallyDrop<Terminal<TermionBackend<Stdout>>>,
    mode: RawTerminal<Stdout>,
    signals: Signals,
}

impl Screen {
    /// Switches to raw mode and to the alternate screen.
    pub fn open(signals: Signals) -> io::Result<Screen> {
        restore_on_panic()?;
        let terminal = ManuallyDrop::new(Terminal::new(TermionBackend::new(io::stdout()))?);
        let mut screen = Screen { terminal, mode: io::stdout().into_raw_mode()?, signals };
        screen.enter()?;
        Ok(screen)
    }

    /// Sends the cells that differ from the last frame.
    pub fn draw(&mut self, render: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        self.terminal.draw(render).map(drop)
    }

    /// Empties the screen, so that the next frame is sent in full. Also sets raw mode, which a shell ends after SIGSTOP.
    pub fn reset(&mut self) -> io::Result<()> {
        self.mode.activate_raw_mode()?;
        // `Terminal::clear` would ask the terminal for its cursor, and swallow keys while it waits.
        let size = self.terminal.size()?;
        self.terminal.resize(size.into())
    }

    /// Waits for keys and signals, for at most `limit`.
    pub fn wait(&mut self, limit: Duration) -> io::Result<Vec<Event>> {
        let input = io::stdin();
        let mut sources = [input.as_fd(), self.signals.0.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut sources, PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        let mut events = self.signals.pending()?;
        if sources[0].any() != Some(false) {
            // `Stdin` has a buffer, whose content `poll` would not see.
            let mut bytes = [0; 1024];
            match nix::unistd::read(&input, &mut bytes) {
                // The terminal has hung up.
                Ok(0) | Err(Errno::EIO) => return Ok(vec![Event::Quit]),
                Ok(length) => events.extend(keys::decode(&bytes[..length]).into_iter().map(event_of)),
                Err(Errno::EINTR | Errno::EAGAIN) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(events)
    }

    /// Gives the terminal back and stops the job, as Ctrl-Z does. Returns when the shell has continued it.
    pub fn suspend(&mut self) -> io::Result<()> {
        leave(&self.mode)?;
        let stop = SigSet::from(Signal::SIGTSTP);
        stop.thread_unblock()?;
        // The whole process group stops, because the shell may be waiting for a script that has started this program.
        kill(Pid::from_raw(0), Signal::SIGTSTP)?;
        stop.thread_block()?;
        self.enter()
    }

    fn enter(&mut self) -> io::Result<()> {
        write!(self.mode, "{ToAlternateScreen}")?;
        self.reset()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = leave(&self.mode);
    }
}

/// In raw mode, the terminal sends these keys as bytes, and not as signals.
fn event_of(key: Key) -> Event {
    match key {
        Key::Control('c' | '\\') => Event::Quit,
        Key::Control('z') => Event::Suspend,
        Key::Control('l') => Event::Redraw,
        key => Event::Key(key),
    }
}

fn leave(mode: &RawTerminal<Stdout>) -> io::Result<()> {
    let mut out = io::stdout();
    let written = write!(out, "{}{ToMainScreen}{}", style::Reset, cursor::Show).and_then(|()| out.flush());
    mode.suspend_raw_mode().and(written)
}

/// Makes a panic of any thread restore the terminal, so that its message can be read, and end the program.
fn restore_on_panic() -> io::Result<()> {
    // This value only remembers the present mode.
    let mode = io::stdout().into_raw_mode()?;
    mode.suspend_raw_mode()?;
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let _no_more_frames = io::stdout().lock();
        let _ = leave(&mode);
        report(panic);
        std::process::exit(EXIT_PANIC);
    }));
    Ok(())
}
