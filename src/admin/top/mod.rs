//! `slotcore top`: the model of `monitor` in a terminal. It only reads.
//!
//! One thread reads keys and draws. Everything that waits for a node runs on other threads.
//!
//! | File | Contains |
//! |---|---|
//! | `screen` | The terminal: its modes, its input, and signals |
//! | `keys` | Input bytes as keys |
//! | `app` | What the user has chosen, and what each key does |
//! | `details` | What is asked of one node while its page is open |
//! | `stalls` | What is asked of all nodes while the page of stalls is open |
//! | `view` | Drawing. Pure: state in, cells out |

mod app;
mod details;
mod keys;
mod screen;
mod stalls;
#[cfg(test)]
mod tests;
mod view;

use std::io;
use std::time::{Duration, SystemTime};

use clap::ArgMatches;

use super::Failure;
use super::monitor::model::Point;
use super::monitor::{Monitor, UPDATE_INTERVAL};
use super::target::Target;
use super::threads::Job;
use crate::config::process_variable;
use app::{App, Page};
use screen::{Event, Screen, Signals};
use view::Scene;

/// How often the start looks whether the first node has answered.
const START_INTERVAL: Duration = Duration::from_millis(20);

/// Shows the nodes until the user quits, or a signal ends the program.
///
/// # Errors
/// There is no terminal, the first node does not answer, or the terminal fails.
pub fn run(given: &ArgMatches) -> Result<(), Failure> {
    let target = Target::read(given, "slotcore-top")?;
    if !screen::is_available() {
        return Err(Failure::line(
            "slotcore top needs a terminal (ssh -t, docker exec -it); in a script, use 'slotcore cluster info --json'",
        ));
    }
    let failure = |error: io::Error| Failure::line(format!("slotcore top cannot go on: {error}"));
    let signals = Signals::take().map_err(failure)?;
    let Some(monitor) = start(target, &signals).map_err(failure)? else { return Ok(()) };
    show(monitor?, signals).map_err(failure)
}

/// Starts the monitor on another thread, so that Ctrl-C works while a node is silent. `None` after such a signal.
fn start(target: Target, signals: &Signals) -> io::Result<Option<Result<Monitor, Failure>>> {
    let job = Job::start("question", move || Monitor::start(target))?;
    loop {
        if let Ok(monitor) = job.result_within(START_INTERVAL) {
            return Ok(Some(monitor));
        }
        if signals.pending()?.contains(&Event::Quit) {
            return Ok(None);
        }
    }
}

fn show(mut monitor: Monitor, signals: Signals) -> io::Result<()> {
    let mut screen = Screen::open(signals)?;
    // An empty NO_COLOR counts as not set.
    let mut app = App::new(process_variable("NO_COLOR").is_none());
    let mut has_changed = true;
    loop {
        has_changed |= monitor.update();
        has_changed |= match &mut app.page {
            Page::Node(page) => page.update(&monitor),
            Page::Stalls(stalls, _) => stalls.update(&monitor),
            Page::Overview | Page::Findings(_) => false,
        };
        if has_changed {
            let history = |node_id| monitor.history(node_id).copied().collect::<Vec<Point>>();
            let node_id = app.node_id(monitor.snapshot());
            let (total_history, node_history) = (&history(None), &history(node_id.as_deref()));
            let now_s = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs());
            let scene = Scene { snapshot: monitor.snapshot(), total_history, node_history, now_s };
            screen.draw(|frame| view::draw(frame, &mut app, &scene))?;
        }
        let events = screen.wait(UPDATE_INTERVAL)?;
        has_changed = !events.is_empty();
        for event in events {
            match event {
                Event::Key(key) if app.press(key, monitor.snapshot()).is_break() => return Ok(()),
                Event::Key(_) => {}
                Event::Redraw => screen.reset()?,
                Event::Suspend => screen.suspend()?,
                Event::Quit => return Ok(()),
            }
        }
    }
}
