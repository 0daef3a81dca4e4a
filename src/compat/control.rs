//! The control and metrics servers with the API of version 0.3, whose [`Reply`] has no typed state.
//! Nothing in hushwire uses them.

use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::control::metrics;
use crate::control::uapi::{Errno, Listener, Reply, Request, TypedCall, TypedReply};

/// A request, and the channel for its reply.
#[derive(Debug)]
pub struct Call {
    pub request: Request,
    /// Receives the reply. If this sender is dropped without a reply, the client gets `EIO`.
    pub reply: oneshot::Sender<Reply>,
    /// Closes when the reply was sent to the client.
    pub sent: oneshot::Receiver<()>,
}

#[doc(hidden)]
impl Listener {
    /// Serves clients until the receiver of the calls is dropped.
    pub async fn serve(self, calls: mpsc::Sender<Call>) {
        self.serve_typed(forward(calls, TypedReply::Plain)).await;
    }
}

/// Serves Prometheus metrics until the receiver of the calls is dropped.
pub async fn serve_metrics(listener: TcpListener, calls: mpsc::Sender<Call>) {
    let convert = |reply| match reply {
        Reply::Status(status) => TypedReply::Status(Box::new((*status).into())),
        reply => TypedReply::Plain(reply),
    };
    metrics::serve_typed(listener, forward(calls, convert)).await;
}

/// Sends a request to the receiver of the calls, and returns its reply.
pub async fn ask(
    calls: &mpsc::Sender<Call>,
    request: Request,
    reply_sent: oneshot::Receiver<()>,
) -> Reply {
    let (reply, answer) = oneshot::channel();
    // If sending fails, the call is dropped. That closes the reply channel, so the result is `EIO`.
    drop(calls.send(Call { request, reply, sent: reply_sent }).await);
    answer.await.unwrap_or(Reply::Refused(Errno::Io))
}

/// Returns a channel that forwards typed calls to `calls`. The channel closes when `calls` closes.
fn forward(calls: mpsc::Sender<Call>, convert: fn(Reply) -> TypedReply) -> mpsc::Sender<TypedCall> {
    let (sender, mut typed) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(TypedCall { request, reply, reply_sent }) = tokio::select! {
            call = typed.recv() => call,
            () = calls.closed() => None,
        } {
            let calls = calls.clone();
            tokio::spawn(async move {
                drop(reply.send(convert(ask(&calls, request, reply_sent).await)))
            });
        }
    });
    sender
}
