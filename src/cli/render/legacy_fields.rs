//! Fields of `hushwire status --json` that scripts for version 0.1 read.
//!
//! Version 0.2 replaced or removed these fields. They appear next to the current fields, with the
//! same values. A field for a feature that no longer exists is false.

use serde_json::{Value, json};

use crate::health::status::{Refused, Status};

/// Returns the status as JSON, with the fields of version 0.1.
///
/// # Errors
/// The status cannot be written as JSON.
pub(crate) fn to_json(status: &Status) -> serde_json::Result<Value> {
    let mut value = serde_json::to_value(status)?;
    // Round to milliseconds, the precision of the status's Unix times.
    let age = |since: f64| ((status.time - since) * 1000.0).round() / 1000.0;
    value["uptime_seconds"] = json!(age(status.started));
    // Derive `nftables` from the interface. The firewall table is installed before the interface
    // gets an address, so an attached interface always has the table.
    let nftables = status.parent.is_some() && status.interface.attached;
    value["interface"]["guard"] = json!({ "policy_rules": false, "nftables": nftables });

    let mut process = serde_json::to_value(&status.rights)?;
    // These two are always true, because hushwire does not start without them.
    process["no_new_privileges"] = json!(true);
    process["no_core_dump"] = json!(true);
    value["rights"]["process"] = process;
    let parent = status.parent.as_ref();
    value["rights"]["helper"] = parent.map_or(
        Value::Null,
        |parent| json!({ "pid": parent.pid, "capabilities": parent.capabilities }),
    );

    // The firewall counts filtered packets only for all peers together, so each peer's counts are
    // zero.
    let Refused { incoming, outgoing } = status.interface.refused;
    add_drops(&mut value["drops"], incoming, outgoing);
    for (index, peer) in status.peers.iter().enumerate() {
        let value = &mut value["peers"][index];
        value["handshake_age_seconds"] = json!(peer.last_handshake.map(age));
        value["last_heard_seconds"] = json!(peer.last_heard.map(age));
        add_drops(&mut value["drops"], 0, 0);
    }
    Ok(value)
}

fn add_drops(drops: &mut Value, incoming: u64, outgoing: u64) {
    drops["filtered_in"] = json!(incoming);
    drops["filtered_out"] = json!(outgoing);
    drops["filtered_fragment"] = json!(0);
}
