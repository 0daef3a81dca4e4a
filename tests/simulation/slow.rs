//! Paths whose round trip takes seconds, such as a satellite or a full mobile link.

use crate::net::{Net, Path, millis, seconds, seed};

fn initiations(net: &Net) -> u64 {
    net.count(true, "initiation") + net.count(false, "initiation")
}

#[test]
fn slow_path_gets_a_session_and_keeps_it() {
    let first = seed("slow path", 1);
    for delay in [(500, 600), (750, 800), (1000, 1100), (1500, 1700), (1900, 2000)] {
        for number in first..first + 2 {
            let mut net = Net::gossiping(number, Path { delay, ..Path::GOOD });
            let later = millis(net.rng.u64(..5000) * net.rng.u64(..2));
            net.connect(true);
            net.run(later);
            net.connect(false);
            net.send_every(seconds(1));
            let is_up = |net: &Net| net.flows.iter().all(|flow| flow.delivered > 0);
            let took = net.run_until(seconds(60), is_up);
            let what = format!("{delay:?}, seed {number}");
            assert!(
                took.is_some_and(|took| took < seconds(20)),
                "{what}: {took:?} {}",
                net.report()
            );
            net.run(seconds(20));

            let before = initiations(&net);
            net.flows.iter_mut().for_each(|flow| flow.measure_from_here());
            for _ in 0..300 {
                net.run(seconds(1));
                let (a, b, now) = (&net.wire.a, &net.wire.b, net.wire.now);
                let down = [a.peer(now, b).health.down_since, b.peer(now, a).health.down_since];
                assert_eq!(down, [None; 2], "{what}: {}", net.report());
            }
            // One every two minutes, or two if both ends begin.
            let made = initiations(&net) - before;
            assert!(made <= 6, "{what}: {made} {}", net.report());
            for flow in &net.flows {
                assert!(flow.silence < millis(1500), "{what}: {flow:?} {}", net.report());
            }
        }
    }
}
