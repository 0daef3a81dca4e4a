//! A replacement for `memcpy` and `memmove` of musl on x86-64, which the static binary uses.
//!
//! musl copies with `rep movsq`, whose startup takes longer than the copy of a packet. Each packet is copied three times
//! on its way through the tunnel. This is assembly, because the compiler turns a copy loop into a call of `memcpy`.

// musl's `memmove` would link its `memcpy` too, so both are replaced.
#[cfg(target_env = "musl")]
std::arch::global_asm!(".globl memcpy, memmove", "memcpy:", "memmove:", "jmp {}", sym copy);

/// Copies `length` bytes, and returns `to`. The ranges may overlap.
///
/// Each case loads its last block before it stores anything. That block overlaps the others, so no bytes are left over.
///
/// # Safety
/// `from` must be valid for reads of `length` bytes, and `to` for writes.
#[unsafe(naked)]
unsafe extern "C" fn copy(to: *mut u8, from: *const u8, length: usize) -> *mut u8 {
    // rdi is `to`, rsi is `from`, and rdx is `length`. SSE2 is part of x86-64.
    std::arch::naked_asm!(
        "
        mov rax, rdi
        cmp rdx, 16
        jb 5f
        movups xmm0, [rsi]
        movups xmm3, [rsi + rdx - 16]
        cmp rdx, 32
        jbe 4f
        mov rcx, rdi
        sub rcx, rsi
        cmp rcx, rdx
        jb 3f

        // Forwards, 32 bytes at a time.
        movups xmm2, [rsi + rdx - 32]
        lea rcx, [rdi + rdx - 32]
    2:  movups xmm0, [rsi]
        movups xmm1, [rsi + 16]
        movups [rdi], xmm0
        movups [rdi + 16], xmm1
        add rsi, 32
        add rdi, 32
        cmp rdi, rcx
        jb 2b
        movups [rcx], xmm2
        movups [rcx + 16], xmm3
        ret

        // Backwards, because `to` lies within the source.
    3:  movups xmm1, [rsi + rdx - 16]
        movups [rdi + rdx - 16], xmm1
        sub rdx, 16
        cmp rdx, 16
        ja 3b
        movups [rdi], xmm0
        ret

        // 16 to 32 bytes.
    4:  movups [rdi], xmm0
        movups [rdi + rdx - 16], xmm3
        ret

        // 8 to 15 bytes.
    5:  cmp edx, 8
        jb 6f
        mov rcx, [rsi]
        mov r8, [rsi + rdx - 8]
        mov [rdi], rcx
        mov [rdi + rdx - 8], r8
        ret

        // 4 to 7 bytes.
    6:  cmp edx, 4
        jb 7f
        mov ecx, [rsi]
        mov r8d, [rsi + rdx - 4]
        mov [rdi], ecx
        mov [rdi + rdx - 4], r8d
        ret

        // Up to 3 bytes: the first, the last and the middle one.
    7:  test edx, edx
        jz 8f
        mov cl, [rsi]
        mov r8b, [rsi + rdx - 1]
        mov r9, rdx
        shr r9, 1
        mov sil, [rsi + r9]
        mov [rdi], cl
        mov [rdi + rdx - 1], r8b
        mov [rdi + r9], sil
    8:  ret
        "
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_length_and_overlap_changes_exactly_the_destination() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in (0..=130).chain([1440, 1471]) {
            let mut before = vec![0; 3 * length + 40];
            random.fill(&mut before);
            let from = length + 20;
            for to in 0..=before.len() - length {
                let (mut expected, mut bytes) = (before.clone(), before.clone());
                expected[to..to + length].copy_from_slice(&before[from..from + length]);
                let start = bytes.as_mut_ptr();
                // SAFETY: both ranges are within `bytes`.
                let returned = unsafe { copy(start.add(to), start.add(from), length) };
                assert_eq!(returned, start.wrapping_add(to));
                assert!(bytes == expected, "{length} bytes from {from} to {to}");
            }
        }
    }
}
