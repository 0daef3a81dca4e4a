//! Tells a random secret from one that is constant in part, counts up, or repeats a shorter one.

use std::collections::BTreeSet;

/// Draws 64 values, and returns how many of their bits vary, each in a way that no other does.
///
/// For 32 random bytes, the result is below 256 with a chance of less than 1 in 10^14.
pub(crate) fn random_bits<T: AsRef<[u8]>>(draw: impl FnMut() -> T) -> usize {
    let values: Vec<_> = std::iter::repeat_with(draw).take(64).collect();
    let history = |bit: usize| {
        let bits = values.iter().map(|value| value.as_ref()[bit / 8] >> (bit % 8) & 1);
        bits.fold(0, |history, bit| history << 1 | u64::from(bit))
    };
    let histories = (0..8 * values[0].as_ref().len()).map(history);
    // A counter's upper bits never change, or only once.
    let varying = histories.filter(|it| (it ^ it << 1).count_ones() > 2);
    varying.map(|history| history.min(!history)).collect::<BTreeSet<_>>().len()
}
