//! Runs blocking work concurrently. A new thread has the network namespace of the thread that
//! starts it.

use std::thread::{self, ScopedJoinHandle};

/// Applies `work` to each item on a thread of its own, and returns the results in order.
pub(crate) fn map<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = items.into_iter().map(|it| scope.spawn(move || work(it))).collect();
        threads.into_iter().map(join).collect()
    })
}

/// Returns the result of a thread, or propagates its panic.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
