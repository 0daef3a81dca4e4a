//! A day of traffic over a path that loses, duplicates and reorders.

use crate::net::{Net, Path, millis, seconds, seed};

const LOSS: f64 = 0.2;

#[test]
fn loss_of_20_percent_causes_no_gap_of_3_s() {
    let path = Path { delay: (1, 30), loss: LOSS, twice: 0.01, held: 0.01 };
    let mut net = Net::connected(seed("day", 120), path);
    net.send_every(millis(200));
    let initiations = |net: &Net| net.count(true, "initiation") + net.count(false, "initiation");
    let mut worst_hour = 0;
    for _ in 0..24 {
        let before = initiations(&net);
        net.run(seconds(3600));
        worst_hour = worst_hour.max(initiations(&net) - before);
    }
    net.send_from(None, millis(200));
    net.run(seconds(1));
    for flow in &net.flows {
        println!("{flow:?}");
        let share = flow.delivered as f64 / flow.sent as f64;
        assert!((share - (1.0 - LOSS)).abs() < 0.002, "{share} {}", net.report());
        assert_eq!(flow.twice, 0, "{}", net.report());
        assert!(flow.silence < seconds(3), "{}", net.report());
    }
    // An hour has 30 rekeys. Each takes one initiation, or two if both ends begin, and more if an
    // initiation or its response is lost.
    println!("{worst_hour} initiations in the worst hour; {:?}", net.drops());
    let limit = 2.0 * 30.0 / (1.0 - LOSS).powi(2) * 1.25;
    assert!((worst_hour as f64) < limit, "{worst_hour} of {limit}: {}", net.report());
    // Only duplicates are dropped.
    let expected = ["replayed", "replayed_handshake", "under_load", "unknown_index"];
    let other: Vec<_> = net.drops().into_iter().filter(|(r, _)| !expected.contains(r)).collect();
    assert_eq!(other, [], "{}", net.report());
}
