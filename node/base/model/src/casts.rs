//! Narrows integers for the code that decodes outside input or stored bytes, in which Clippy denies truncating casts.
//!
//! A number that is too large becomes the largest value, which then fails the next check of a bound. A truncated number could
//! pass that check as a small one.

#[inline]
pub fn to_u32(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

#[inline]
pub fn to_usize(number: u64) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}
