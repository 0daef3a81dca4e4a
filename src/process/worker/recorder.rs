//! Keeps the record of earlier outages, on a thread of its own: a disk that hangs must not stop gossip.

use std::fs::File;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use crate::health::history::outage_log::{Book, Lost};
use crate::health::history::outages::{PAUSED, Record};
use crate::process::clock::unix_time;

/// Messages that wait for the disk. Later ones are dropped: the next one has all of the present state.
const QUEUE: usize = 16;
/// The longest time between two looks, in seconds, unless the machine has paused.
const PAUSE: u64 = 10;

enum Message {
    Look {
        now: u64,
        lost: Vec<Lost>,
    },
    /// hushwire did not run between these times.
    Pause(u64, u64),
}

/// The thread that has the record.
pub(super) struct Recorder {
    thread: SyncSender<Message>,
    /// A copy of the record; `None` until the file was read.
    shared: Arc<Mutex<Option<Record>>>,
    /// The time of the last look.
    last: u64,
}

impl Recorder {
    /// Starts the thread, which reads the file first.
    pub(super) fn start(file: File) -> io::Result<Self> {
        let (send, messages) = sync_channel(QUEUE);
        let name = "outages".to_owned();
        let shared = Arc::new(Mutex::new(None));
        let copy = shared.clone();
        thread::Builder::new().name(name).spawn(move || keep(file, &messages, &copy))?;
        Ok(Self { thread: send, shared, last: unix_time() as u64 })
    }

    pub(super) fn look(&mut self, lost: Vec<Lost>) {
        let now = unix_time() as u64;
        let last = std::mem::replace(&mut self.last, now);
        if now > last + PAUSE {
            let _ = self.thread.try_send(Message::Pause(last, now));
        }
        let _ = self.thread.try_send(Message::Look { now, lost });
    }

    /// Returns the outages between two times; `None` if the file was not read yet.
    pub(super) fn between(&self, from: u64, to: u64) -> Option<Record> {
        let shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.as_ref().map(|record| record.between(from, to))
    }
}

fn keep(file: File, messages: &Receiver<Message>, shared: &Mutex<Option<Record>>) {
    let mut book = Book::open(file, unix_time() as u64);
    let share = |book: &mut Book| {
        if std::mem::take(&mut book.has_changed) {
            *shared.lock().unwrap_or_else(PoisonError::into_inner) = Some(book.record());
        }
    };
    share(&mut book);
    for message in messages {
        match message {
            Message::Look { now, lost } => book.look(now, &lost),
            Message::Pause(from, to) => book.add_pause(from, to, PAUSED),
        }
        share(&mut book);
    }
}
