//! Asks one node for its details on other threads, and keeps the answers.

use std::time::{Duration, Instant};

use crate::admin::client::{Client, Trouble};
use crate::admin::monitor::Access;
use crate::admin::threads::Job;

/// The shortest time between two questions that the user has not asked for.
const PAUSE_MIN: Duration = Duration::from_secs(3);
/// The pause is also this many times as long as the last answer took. So a question that is costly, such as CLIENT LIST
/// with many clients, takes about 1 % of the node's time.
const PAUSE_FACTOR: u32 = 100;
/// A slow answer can also come from a stall of the node, after which the user wants fresh figures.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// A value, or a sentence that says why there is none.
type Answer<T> = Result<T, String>;

/// One question to a node, with its last answer.
pub struct Detail<T> {
    question: fn(&mut Client) -> Result<T, Trouble>,
    /// Whether it is asked again and again, or only on request.
    is_repeated: bool,
    /// When to ask next.
    due: Option<Instant>,
    job: Option<Job<(Answer<T>, Duration)>>,
    pub answer: Option<Answer<T>>,
}

impl<T: Send + 'static> Detail<T> {
    /// A question that is asked at the first [`Detail::update`], and then again after each pause.
    pub fn repeated(question: fn(&mut Client) -> Result<T, Trouble>) -> Detail<T> {
        Detail { is_repeated: true, due: Some(Instant::now()), ..Detail::on_request(question) }
    }

    /// A question that is asked only after [`Detail::request`].
    pub fn on_request(question: fn(&mut Client) -> Result<T, Trouble>) -> Detail<T> {
        Detail { question, is_repeated: false, due: None, job: None, answer: None }
    }

    /// Makes the next [`Detail::update`] ask, unless an answer is on its way.
    pub fn request(&mut self) {
        self.due = Some(Instant::now());
    }

    /// Whether the node has been asked, and has not yet answered.
    pub fn is_waiting(&self) -> bool {
        self.job.is_some()
    }

    /// Takes in an answer that has arrived, or asks if that is due. Returns whether it did. Never blocks.
    pub fn update(&mut self, access: &Access) -> bool {
        if let Some(job) = &self.job {
            let Ok((answer, took)) = job.result_within(Duration::ZERO) else { return false };
            self.finish(answer, took);
            return true;
        }
        if self.due.is_none_or(|due| due > Instant::now()) {
            return false;
        }
        let (access, question) = (access.clone(), self.question);
        let ask = move || {
            let mut took = Duration::ZERO;
            let answer = access.ask(|client| {
                let begun = Instant::now();
                question(client).inspect(|_| took = begun.elapsed())
            });
            (answer, took)
        };
        match Job::start("question", ask) {
            Ok(job) => self.job = Some(job),
            Err(error) => self.finish(Err(format!("No thread to ask the node: {error}")), Duration::ZERO),
        }
        true
    }

    fn finish(&mut self, answer: Answer<T>, took: Duration) {
        self.due = self.is_repeated.then(|| Instant::now() + (took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
        (self.job, self.answer) = (None, Some(answer));
    }
}
