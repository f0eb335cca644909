//! Searches the program's own memory, to show that the value of a secret never entered it.
//!
//! The wanted bytes are given with a mask and stay masked, or the search would find its own argument.

use caxton_sdk::{CallError, Error};

pub(crate) fn parse_hex(hex: &str) -> Result<Vec<u8>, Error> {
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let bytes = hex.as_bytes().chunks(2).map(|pair| match pair {
        [high, low] => Some(digit(high)? << 4 | digit(low)?),
        _ => None,
    });
    let invalid =
        || format!("command `scan-memory` needs pairs of hexadecimal digits, not `{hex}`");
    let bytes: Option<_> = bytes.collect();
    bytes.ok_or_else(|| Error::Invalid(invalid()))
}

/// Whether the linear memory contains the bytes that give `masked` when each is XORed with 0x5a.
#[cfg(target_arch = "wasm32")]
pub(crate) fn contains(masked: &[u8]) -> Result<bool, CallError> {
    const MASK: u8 = 0x5a;
    const PAGE_BYTES: usize = 64 << 10;
    let len = std::arch::wasm32::memory_size::<0>().saturating_mul(PAGE_BYTES);
    let masked_at = |address: usize| {
        // SAFETY: Each address below the size of a linear memory is readable, zero included, and has a value. A volatile
        // read makes no reference, and there is no other thread.
        MASK ^ unsafe { std::ptr::with_exposed_provenance::<u8>(address).read_volatile() }
    };
    let is_at = |start| (masked.iter().zip(start..)).all(|(byte, at)| masked_at(at) == *byte);
    let last = len.checked_sub(masked.len());
    Ok(last.is_some_and(|last| (0..=last).any(is_at)))
}

#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn contains(_masked: &[u8]) -> Result<bool, CallError> {
    let reason = "a native build has no linear memory";
    Err(CallError::new("failed", reason))
}
