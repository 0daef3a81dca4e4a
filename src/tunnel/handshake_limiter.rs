//! Decides when a handshake message needs a cookie: "under load" in section 5.3 of the paper.
//!
//! Responding to a handshake takes some 100 µs for Curve25519, checking its mac1 a microsecond. So
//! there is a limit for each source (an IPv4 address or an IPv6 /64) and a global limit. A source
//! that floods exceeds its own limit, and only that source needs cookies. A flood from spoofed
//! sources exceeds the global limit; then every source needs a cookie, which only a real address
//! receives.

use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::drops::DropReason;

/// The limit for handshake messages from one source, as in the kernel's ratelimiter.c
/// (`PACKETS_PER_SECOND`, `PACKETS_BURSTABLE`). Peers retry every 5 s.
const PER_SOURCE: Rate = Rate { per_second: 20, burst: 10 };
/// The limit for handshake messages with a valid cookie from one source. The cookie proves the
/// address, but the sender could still flood us.
const PER_PROVEN_SOURCE: Rate = Rate { per_second: 50, burst: 50 };
/// The limit for handshake messages without a cookie from all sources together. Answering 500 a
/// second takes 5 % of one core.
const ALL_SOURCES: Rate = Rate { per_second: 500, burst: 500 };
/// The number of hash slots for the limits per source. Sources in the same slot share a limit. The
/// hash has a random key, so an attacker cannot aim at a peer's slot.
const SLOTS: usize = 1024;

struct Rate {
    per_second: u32,
    burst: u32,
}

/// A token bucket, stored as the time at which it is full again.
#[derive(Clone, Copy, Default)]
struct TokenBucket(Option<Instant>);

impl TokenBucket {
    /// Takes a token. Returns false if the bucket is empty.
    fn take_token(&mut self, now: Instant, rate: &Rate) -> bool {
        let interval = Duration::from_secs(1) / rate.per_second;
        let until = self.0.map_or(now, |until| until.max(now)) + interval;
        let fits = until.saturating_duration_since(now) <= interval * rate.burst;
        if fits {
            self.0 = Some(until);
        }
        fits
    }
}

/// The limits of the sources in one hash slot.
#[derive(Clone, Copy, Default)]
struct SourceBuckets {
    /// For messages whose source address may be spoofed.
    unproven: TokenBucket,
    /// For messages whose source address a cookie or a TCP connection has proven.
    proven: TokenBucket,
}

/// How to treat a handshake message with a valid mac1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Respond.
    Pass,
    /// Respond if the message has a valid cookie and [`HandshakeLimiter::check_proven`] agrees;
    /// otherwise send a cookie reply.
    AskForCookie,
}

/// The rates of handshake messages.
pub(super) struct HandshakeLimiter {
    all: TokenBucket,
    sources: Box<[SourceBuckets]>,
    hash: RandomState,
}

impl HandshakeLimiter {
    pub(super) fn new() -> Self {
        Self {
            all: TokenBucket::default(),
            sources: vec![SourceBuckets::default(); SLOTS].into(),
            hash: RandomState::new(),
        }
    }

    /// Counts a handshake message with a valid mac1.
    pub(super) fn check(&mut self, now: Instant, source: IpAddr) -> Verdict {
        let Some(buckets) = self.slot(source) else { return Verdict::AskForCookie };
        if buckets.unproven.take_token(now, &PER_SOURCE) && self.all.take_token(now, &ALL_SOURCES) {
            Verdict::Pass
        } else {
            Verdict::AskForCookie
        }
    }

    /// Counts a handshake message with a valid cookie.
    ///
    /// # Errors
    /// [`DropReason::UnderLoad`] if the source has also exceeded its limit for messages with a
    /// cookie.
    pub(super) fn check_proven(&mut self, now: Instant, source: IpAddr) -> Result<(), DropReason> {
        let proven = &mut self.slot(source).ok_or(DropReason::UnderLoad)?.proven;
        if proven.take_token(now, &PER_PROVEN_SOURCE) { Ok(()) } else { Err(DropReason::UnderLoad) }
    }

    fn slot(&mut self, source: IpAddr) -> Option<&mut SourceBuckets> {
        let prefix = match source {
            IpAddr::V4(address) => u64::from(u32::from(address)),
            IpAddr::V6(address) => (u128::from(address) >> 64) as u64,
        };
        let hash = self.hash.hash_one(Source { v6: source.is_ipv6(), prefix });
        self.sources.get_mut(hash as usize % SLOTS)
    }
}

#[derive(Hash)]
struct Source {
    v6: bool,
    prefix: u64,
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test is its own loop and owns the clock")]
mod tests {
    use super::*;
    use crate::randomness::random_bits;

    fn address(i: u32) -> IpAddr {
        std::net::Ipv4Addr::from(0xc000_0200 + i).into()
    }

    #[test]
    fn only_a_flooding_source_needs_cookies() {
        let (mut limiter, start) = (HandshakeLimiter::new(), Instant::now());
        let passed =
            (0..1000).filter(|_| limiter.check(start, address(1)) == Verdict::Pass).count();
        assert_eq!(passed, 10);
        let second = start + Duration::from_secs(1);
        assert_eq!(limiter.check(second, address(2)), Verdict::Pass);
        assert_eq!(limiter.check(second, address(1)), Verdict::Pass);
    }

    /// An attacker with one IPv6 address usually has its whole /64.
    #[test]
    fn ipv6_addresses_of_one_64_share_a_limit() {
        let (mut limiter, start) = (HandshakeLimiter::new(), Instant::now());
        let v6 = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let passed = (0..1000).filter(|&host| limiter.check(start, v6(1, host)) == Verdict::Pass);
        assert_eq!(passed.count(), 10);
        let proven = (0..1000).filter(|&host| limiter.check_proven(start, v6(1, host)).is_ok());
        assert_eq!(proven.count(), 50);
        // A few networks share a slot.
        let others =
            (2..102).filter(|&network| limiter.check(start, v6(network, 1)) == Verdict::Pass);
        assert!(others.count() > 80);
    }

    #[test]
    fn forged_sources_exceed_the_common_limit_only_for_a_moment() {
        let (mut limiter, start) = (HandshakeLimiter::new(), Instant::now());
        let passed = (0..100_000).filter(|&i| limiter.check(start, address(i)) == Verdict::Pass);
        assert_eq!(passed.count(), 500);
        let later = start + Duration::from_secs(2);
        assert_eq!(limiter.check(later, address(1 << 20)), Verdict::Pass);
    }

    #[test]
    fn proven_source_has_a_limit() {
        let (mut limiter, start) = (HandshakeLimiter::new(), Instant::now());
        let passed = (0..1000).filter(|_| limiter.check_proven(start, address(1)).is_ok()).count();
        assert_eq!(passed, 50);
    }

    #[test]
    fn steady_flood_passes_at_the_rate_of_its_limit() {
        // Returns how many of 10,000 messages pass in the second second of a flood.
        let rate = |passes: fn(&mut HandshakeLimiter, Instant, u32) -> bool| {
            let (mut limiter, start) = (HandshakeLimiter::new(), Instant::now());
            let at = |i| start + Duration::from_micros(100) * i;
            let passed = (0..20_000).filter(|&i| passes(&mut limiter, at(i), i));
            passed.filter(|&i| i >= 10_000).count()
        };
        assert_eq!(rate(|it, now, _| it.check(now, address(1)) == Verdict::Pass), 20);
        assert_eq!(rate(|it, now, _| it.check_proven(now, address(1)).is_ok()), 50);
        assert_eq!(rate(|it, now, i| it.check(now, address(i)) == Verdict::Pass), 500);
    }

    #[test]
    fn slot_of_a_source_is_unpredictable() {
        let slot = || {
            let mut limiter = HandshakeLimiter::new();
            limiter.check(Instant::now(), address(1));
            let is_used = |buckets: &SourceBuckets| buckets.unproven.0.is_some();
            limiter.sources.iter().position(is_used).unwrap().to_le_bytes()
        };
        assert_eq!(1 << random_bits(slot), SLOTS);
    }
}
