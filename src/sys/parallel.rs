//! Runs blocking work concurrently. A new thread inherits the network namespace of the thread that
//! spawns it.

use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

/// Work for a thread. It is boxed to keep the binary small: the compiler emits the code that spawns
/// a thread, a few kilobytes, for each closure type.
pub(super) type Job<'a> = Box<dyn FnOnce() + Send + 'a>;

/// Applies `work` to each item on a thread of its own, and returns the results in order.
pub(crate) fn map<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let work = &work;
    let items: Vec<I> = items.into_iter().collect();
    let mut results: Vec<Option<T>> = items.iter().map(|_| None).collect();
    let mut jobs: Vec<Job> = Vec::new();
    for (item, result) in items.into_iter().zip(&mut results) {
        jobs.push(Box::new(move || *result = Some(work(item))));
    }
    run_all(jobs);
    results.into_iter().flatten().collect()
}

fn run_all(jobs: Vec<Job>) {
    thread::scope(|scope| {
        let threads: Vec<_> = jobs.into_iter().map(|job| scope.spawn(job)).collect();
        threads.into_iter().for_each(join);
    });
}

/// Runs `work` on a thread of its own. Returns `None` if that takes longer than `timeout`, as any
/// access to a dead file server does. The thread is then detached, and may run until the process
/// exits.
pub(crate) fn within<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let result = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&result);
    let job = move || {
        let value = work();
        if let Ok(mut slot) = slot.lock() {
            *slot = Some(value);
        }
    };
    if !finishes_within(timeout, Box::new(job)) {
        return None;
    }
    result.lock().ok()?.take()
}

fn finishes_within(timeout: Duration, job: Job<'static>) -> bool {
    let (sender, finished) = mpsc::channel();
    let thread = thread::Builder::new().spawn(move || {
        job();
        _ = sender.send(());
    });
    thread.is_ok() && finished.recv_timeout(timeout).is_ok()
}

/// Returns the result of a thread, or propagates its panic.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn map_runs_all_items_at_once_and_keeps_their_order() {
        let all_started = Barrier::new(5);
        let doubled = map(1..=5, |number| {
            all_started.wait();
            number * 2
        });
        assert_eq!(doubled, [2, 4, 6, 8, 10]);
    }

    #[test]
    #[should_panic = "the second item"]
    fn map_propagates_a_panic() {
        map([1, 2], |number| assert!(number == 1, "the second item"));
    }

    #[test]
    fn within_returns_the_result_in_time() {
        assert_eq!(within(Duration::from_secs(600), || "done"), Some("done"));
    }

    #[test]
    fn within_gives_up_on_blocked_work() {
        let (_unblock, blocked) = mpsc::channel::<()>();
        assert_eq!(within(Duration::from_millis(10), move || blocked.recv()), None);
    }
}
