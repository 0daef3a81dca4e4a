//! Searches the memory of a process.

use std::os::unix::fs::FileExt;

/// A mapping of a process.
struct Mapping {
    begin: u64,
    end: u64,
    name: String,
    flags: Vec<String>,
}

fn mappings(pid: u32) -> Vec<Mapping> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the process runs");
    let mut all: Vec<Mapping> = Vec::new();
    for line in text.lines() {
        if let Some(flags) = line.strip_prefix("VmFlags:") {
            let flags = flags.split_whitespace().map(str::to_owned).collect();
            all.last_mut().expect("flags of a mapping").flags = flags;
        }
        let Some((begin, end)) = line.split(' ').next().and_then(|range| range.split_once('-'))
        else {
            continue;
        };
        let parse = |text| u64::from_str_radix(text, 16);
        let (Ok(begin), Ok(end)) = (parse(begin), parse(end)) else { continue };
        let name = line.split_whitespace().nth(5).unwrap_or("(anonymous)").to_owned();
        all.push(Mapping { begin, end, name, flags: Vec::new() });
    }
    all
}

/// Finds bytes in the memory of a process; returns name and flags of the mapping for each
/// occurrence.
pub(crate) fn places(pid: u32, needle: &[u8]) -> Vec<(String, Vec<String>)> {
    let memory = std::fs::File::open(format!("/proc/{pid}/mem")).expect("we may trace it");
    let mut found = Vec::new();
    // Code, and address space that is only reserved, are most of the mappings.
    let is_data =
        |flags: &[String]| flags.iter().any(|it| it == "rd") && !flags.iter().any(|it| it == "ex");
    for mapping in mappings(pid).into_iter().filter(|mapping| is_data(&mapping.flags)) {
        let mut bytes = vec![0; (mapping.end - mapping.begin) as usize];
        // Some mappings, such as the vsyscall page, cannot be read.
        if memory.read_exact_at(&mut bytes, mapping.begin).is_err() {
            continue;
        }
        let count = bytes.windows(needle.len()).filter(|window| *window == needle).count();
        found.extend(std::iter::repeat_n((mapping.name, mapping.flags), count));
    }
    found
}
