//! The FNV-1a hash of a text. Files, firewall rules and metrics contain these hashes, so the
//! algorithm must never change.

pub(crate) fn hash32(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

pub(crate) fn hash64(text: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_the_reference_vectors() {
        assert_eq!((hash32("foobar"), hash64("foobar")), (0xbf9c_f968, 0x8594_4171_f739_67e8));
    }
}
