//! The file with the record of earlier outages, which outlives hushwire and the machine.
//!
//! Each line has a place of its own, and a checksum: whatever damages the file, a kill or a failure of the machine, can
//! cost the lines that it hits, and no other. The number of places limits the size of the file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Bytes of a place. A sector of a disk, which is written as a whole, has 512 or more.
const PLACE: usize = 256;
/// The number of places, which makes 512 KiB.
pub(crate) const PLACES: usize = 2048;
/// The place with the last sign of life of hushwire.
pub(crate) const LIFE: usize = 1;
/// Bytes of a place after the text: a blank, the checksum and a newline.
const END: usize = 10;

/// The first word of the line [`LIFE`], before its time.
pub(crate) const RUNNING: &str = "running";
pub(crate) const STOPPED: &str = "stopped";
/// The parent goes on, with another worker.
pub(crate) const REPLACED: &str = "replaced";

/// Writes the text of a place.
///
/// # Errors
/// The error of the file system, such as a full disk.
pub(crate) fn write(file: &File, place: usize, text: &str) -> io::Result<()> {
    let text: String = text.chars().filter(char::is_ascii).take(PLACE - END).collect();
    let line = format!("{text:<width$} {:08x}\n", checksum(&text), width = PLACE - END);
    file.write_all_at(line.as_bytes(), (place * PLACE) as u64)
}

/// Returns the texts of all places that have a valid one.
pub(crate) fn read(file: &File) -> Vec<(usize, String)> {
    let mut bytes = vec![0; PLACE * PLACES];
    let mut length = 0;
    while let Some(rest) = bytes.get_mut(length..).filter(|rest| !rest.is_empty())
        && let Ok(count @ 1..) = file.read_at(rest, length as u64)
    {
        length += count;
    }
    let places = bytes.chunks(PLACE).enumerate();
    places.filter_map(|(place, bytes)| Some((place, text(bytes)?.to_owned()))).collect()
}

fn text(place: &[u8]) -> Option<&str> {
    let (text, sum) = str::from_utf8(place).ok()?.trim_end().rsplit_once(' ')?;
    let text = text.trim_end();
    (u32::from_str_radix(sum, 16) == Ok(checksum(text))).then_some(text)
}

/// Returns the FNV-1a hash of a text.
fn checksum(text: &str) -> u32 {
    let hash = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    text.trim_end().bytes().fold(0x811c_9dc5, hash)
}
