//! The memory of the process that decodes a member's state.
//!
//! A command starts one for each member at once, and they share the memory limit of the sidecar.

use std::io::{Seek, Write};
use std::process::Command;

const SIDECAR: &str = include_str!("../../config/kubernetes/alertmanager-chart.yaml");
/// Ten decoders with this limit, in KiB, leave 48 MiB to the tunnel, the command and their code.
const MEMORY_LIMIT: usize = 8 << 10;
/// The length of the decoder's output for one entry.
const RECORD_LEN: usize = 33;

/// Encodes bytes behind a protobuf key and their length.
fn delimited(key: &[u8], bytes: &[u8]) -> Vec<u8> {
    let mut encoded = key.to_vec();
    prost::encode_length_delimiter(bytes.len(), &mut encoded).unwrap();
    [&encoded, bytes].concat()
}

/// Decodes a state within the memory limit, and returns the number of its entries.
fn count_entries(state: &[u8]) -> usize {
    assert!(SIDECAR.contains("limits: {memory: 128Mi}"), "adjust MEMORY_LIMIT");
    let length = u32::try_from(state.len()).unwrap().to_be_bytes();
    let head = b"\x06\x82\xa5Nodes\x00\xacUserStateLen\xce";
    let mut response = tempfile::tempfile().unwrap();
    response.write_all(&[&head[..], &length, state].concat()).unwrap();
    response.rewind().unwrap();

    let script = format!("ulimit -d {MEMORY_LIMIT} && exec \"$0\" decode-in-sandbox state");
    let output = Command::new("sh")
        .args(["-c", &script, env!("CARGO_BIN_EXE_hushwire")])
        .stdin(response)
        .output()
        .unwrap();
    let records = output.stdout.strip_suffix(br#"{"Ok":{"alive":[],"suspects":[]}}"#);
    let records = records.unwrap_or_else(|| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    records.len() / RECORD_LEN
}

#[test]
fn ten_members_with_2000_silences_each_fit_the_limit_of_the_sidecar() {
    let silence = |number: u32| {
        let id = delimited(b"\x0a", format!("{number:036}").as_bytes());
        let comment = delimited(b"\x4a", &[b'x'; 1000]);
        delimited(b"", &delimited(b"\x0a", &[id, comment].concat()))
    };
    let silences: Vec<_> = (0..2000).flat_map(silence).collect();
    let part = [delimited(b"\x0a", b"sil"), delimited(b"\x12", &silences)].concat();
    assert_eq!(count_entries(&delimited(b"\x0a", &part)), 2000);
}

#[test]
fn empty_parts_need_no_more_memory_than_their_bytes() {
    assert_eq!(count_entries(&delimited(b"\x0a", b"").repeat(200_000)), 0);
}
