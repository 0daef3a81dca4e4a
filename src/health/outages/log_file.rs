//! The file of the outage log, which survives a restart and a reboot.
//!
//! Each line has a fixed slot and a checksum, so a crash or a power cut can damage only the lines
//! that are being written. The number of slots limits the size of the file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::text::fnv;

/// Size of a slot, in bytes. A slot fits into a disk sector (512 bytes or more), which is written
/// atomically.
const SLOT_LEN: usize = 256;
/// Maximum length of the text in a slot. A space, the checksum and a newline follow.
pub(super) const MAX_TEXT_LEN: usize = SLOT_LEN - 10;
/// The number of slots. The file has at most 512 KiB.
pub(super) const SLOTS: usize = 2048;
/// The slot with the time from which the log is complete.
pub(super) const SINCE_SLOT: usize = 0;
pub(super) const HEARTBEAT_SLOT: usize = 1;
pub(super) const FIRST_ENTRY_SLOT: usize = 2;

/// The last time at which hushwire is known to have run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub(crate) state: RunState,
    pub(crate) at: u64,
}

/// The state of hushwire at its last heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunState {
    Running,
    Stopped,
    /// The parent started another worker.
    Replaced,
}

impl Heartbeat {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (state, at) = text.split_once(' ')?;
        let state = match state {
            "running" => RunState::Running,
            "replaced" => RunState::Replaced,
            _ => RunState::Stopped,
        };
        Some(Self { state, at: at.parse().ok()? })
    }

    pub(super) fn text(self) -> String {
        let state = match self.state {
            RunState::Running => "running",
            RunState::Stopped => "stopped",
            RunState::Replaced => "replaced",
        };
        format!("{state} {}", self.at)
    }

    /// Writes the heartbeat to its slot.
    pub(crate) fn write(self, file: &File) -> io::Result<()> {
        write(file, HEARTBEAT_SLOT, &self.text())
    }
}

/// Writes the text of a slot.
pub(super) fn write(file: &File, slot: usize, text: &str) -> io::Result<()> {
    let text: String = text.chars().filter(char::is_ascii).take(MAX_TEXT_LEN).collect();
    let line = format!("{text:<MAX_TEXT_LEN$} {:08x}\n", checksum(&text));
    file.write_all_at(line.as_bytes(), (slot * SLOT_LEN) as u64)
}

/// Returns the text of each slot that has a valid checksum.
pub(super) fn read(file: &File) -> Vec<(usize, String)> {
    let mut bytes = vec![0; SLOT_LEN * SLOTS];
    let mut length = 0;
    // After an error, the remaining slots stay zero, and so count as damaged.
    while let Some(rest) = bytes.get_mut(length..).filter(|rest| !rest.is_empty())
        && let Ok(count @ 1..) = file.read_at(rest, length as u64)
    {
        length += count;
    }

    let slots = bytes.chunks(SLOT_LEN).enumerate();
    slots.filter_map(|(slot, bytes)| Some((slot, text(bytes)?.to_owned()))).collect()
}

fn text(slot: &[u8]) -> Option<&str> {
    let (text, sum) = str::from_utf8(slot).ok()?.trim_end().rsplit_once(' ')?;
    let text = text.trim_end();
    (u32::from_str_radix(sum, 16) == Ok(checksum(text))).then_some(text)
}

fn checksum(text: &str) -> u32 {
    fnv::hash32(text.trim_end())
}
