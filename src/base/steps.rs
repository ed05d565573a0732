//! Long computations that can pause. Such a computation is an `async fn` that awaits [`pause`] after each short step, and
//! nothing else. No waker is used: whoever owns it calls [`resume`] when it likes.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// Ends a step. A step should take well under 100 µs.
pub async fn pause() {
    let mut has_paused = false;
    poll_fn(|_| if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }).await
}

/// Runs one step. Returns the result after the last one, and must not be called after that.
pub fn resume<T>(computation: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Option<T> {
    match computation.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

/// Runs all steps at once.
pub fn complete<T>(computation: impl Future<Output = T>) -> T {
    let mut computation = pin!(computation);
    loop {
        if let Some(result) = resume(computation.as_mut()) {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pause_ends_one_step() {
        let count = async || {
            pause().await;
            pause().await;
            2
        };
        let mut computation = pin!(count());
        assert_eq!([(); 3].map(|()| resume(computation.as_mut())), [None, None, Some(2)]);
        assert_eq!(complete(count()), 2);
    }
}
