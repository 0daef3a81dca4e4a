//! The Internet checksum (RFC 1071), fast enough for every byte of a large packet.
//!
//! These functions do not take the final one's complement, so the caller can add several sums and
//! then fold the total. The sum does not depend on the byte order (RFC 1071 section 2), so words
//! are loaded in native byte order.

/// Returns the sum of the bytes as 16-bit words in network order. An odd last byte is followed by a
/// zero.
pub(super) fn sum(bytes: &[u8]) -> u64 {
    // Unrolled by hand, with two independent sums: the crate is optimised for size.
    let word = |bytes: &[u8; 8]| u128::from(u64::from_ne_bytes(*bytes));
    let (words, rest) = bytes.as_chunks();
    let (blocks, words) = words.as_chunks();
    let (mut even, mut odd) = (words.iter().map(word).sum::<u128>(), 0);
    for [a, b, c, d, e, f, g, h] in blocks {
        even += word(a) + word(c) + word(e) + word(g);
        odd += word(b) + word(d) + word(f) + word(h);
    }
    let wide = even + odd;
    let mut sum = u64::from(fold(wide as u64)) + (wide >> 64) as u64;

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
