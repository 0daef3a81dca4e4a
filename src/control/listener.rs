//! Accepts the clients of all servers: the control socket, Prometheus, Docker, and peers that
//! connect by TCP.
//!
//! Each client has a task of its own, so that none delays another, and their number is limited.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// Maximum concurrent clients of one server.
const CLIENT_LIMIT: usize = 64;

/// Serves each accepted client in a task of its own. Once `closed` is ready, it accepts no more,
/// and returns when the last one is done.
///
/// When there are 64 clients, a new one replaces the oldest.
pub async fn serve<C, F: Future<Output = ()> + Send + 'static>(
    accept: impl Fn(&mut Context<'_>) -> Poll<io::Result<C>>,
    closed: impl Future<Output = ()>,
    serve_client: impl Fn(C) -> F,
) {
    tokio::pin!(closed);
    // Dropping the set aborts its tasks.
    let mut tasks = JoinSet::new();
    let mut clients: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            accepted = poll_fn(&accept) => accepted,
            () = &mut closed => break,
        };
        while tasks.try_join_next().is_some() {}
        match accepted {
            Ok(stream) => {
                clients.retain(|client| !client.is_finished());
                if clients.len() >= CLIENT_LIMIT
                    && let Some(oldest) = clients.pop_front()
                {
                    oldest.abort();
                }
                clients.push_back(tasks.spawn(serve_client(stream)));
            }
            Err(error) => {
                // Usually the process has no free descriptor. Wait instead of retrying in a busy
                // loop.
                tracing::warn!(%error, "cannot accept a client");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
    while tasks.join_next().await.is_some() {}
}
