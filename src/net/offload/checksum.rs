//! The Internet checksum (RFC 1071), fast enough for every byte of a large packet.
//!
//! Sums are not complemented, and can be added before they are folded. The sum does not depend on the byte order (RFC 1071
//! section 2), so words are loaded in native byte order. Keep the loop simple and in a function of its own: the compiler
//! then vectorizes it, but not an inlined or unrolled loop.

/// Returns the sum of the bytes as 16-bit words in network order. An odd last byte is followed by a zero.
#[inline(never)]
pub(super) fn sum(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    // Sum the whole words modulo 2^64, and their upper halves. The sum of the lower halves follows from both, so no
    // carry is lost.
    let (mut wholes, mut uppers) = (0u64, 0u64);
    for word in words {
        let word = u64::from_ne_bytes(*word);
        wholes = wholes.wrapping_add(word);
        uppers += word >> 32;
    }
    let mut sum = wholes.wrapping_sub(uppers << 32) + uppers;
    let (words, rest) = rest.as_chunks();
    for word in words {
        sum += u64::from(u32::from_ne_bytes(*word));
    }
    let (words, rest) = rest.as_chunks();
    for word in words {
        sum += u64::from(u16::from_ne_bytes(*word));
    }
    for byte in rest {
        sum += u64::from(u16::from_ne_bytes([*byte, 0]));
    }
    u64::from(u16::from_be(fold(sum)))
}

/// Folds a sum into 16 bits.
pub(super) fn fold(sum: u64) -> u16 {
    let sum = (sum >> 32) + (sum & 0xffff_ffff);
    let sum = (sum >> 16) + (sum & 0xffff);
    let sum = (sum >> 16) + (sum & 0xffff);
    ((sum >> 16) + (sum & 0xffff)) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    fn naive(bytes: &[u8]) -> u16 {
        let mut sum = 0u64;
        for word in bytes.chunks(2) {
            sum += u64::from(word[0]) * 256 + u64::from(*word.get(1).unwrap_or(&0));
        }
        while sum > 0xffff {
            sum = (sum >> 16) + (sum & 0xffff);
        }
        sum as u16
    }

    #[test]
    fn example_of_rfc_1071_section_3_has_sum_ddf2() {
        assert_eq!(sum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), 0xddf2);
    }

    #[test]
    fn sum_of_any_length_equals_simple_loop() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut bytes = [0; 200];
        random.fill(&mut bytes);
        for begin in 0..16 {
            for end in begin..bytes.len() {
                let bytes = &bytes[begin..end];
                assert_eq!(sum(bytes), u64::from(naive(bytes)));
            }
        }
    }

    #[test]
    fn largest_packet_of_ones_does_not_overflow() {
        let ones = vec![0xff; 65_575];
        assert_eq!(sum(&ones), u64::from(naive(&ones)));
        assert_eq!(fold(u64::MAX), 0xffff);
        assert_eq!(fold(0x1_ffff_ffff), 1);
    }
}
