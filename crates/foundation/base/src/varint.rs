//! Integers of variable length: seven bits in each byte, the low ones first. Kafka, Avro and Protobuf share this
//! encoding, and store signed numbers in zigzag order.

/// The longest encoding of 32 bits.
pub const INT_BYTES: u32 = 5;
/// The longest encoding of 64 bits.
pub const LONG_BYTES: u32 = 10;

/// Reads a number from the bytes that `next` returns. It is `None` if it has not ended after `max_bytes`, which is at
/// most [`LONG_BYTES`]. Bits beyond the 64th are ignored, as in Kafka.
#[inline(always)]
pub fn read<E>(max_bytes: u32, mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let mut value = 0;
    for index in 0..max_bytes {
        let byte = next()?;
        value |= u64::from(byte & 0x7f) << (index * 7);
        if byte < 0x80 {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

/// Like [`read`], from the front of a slice. It is also `None` if the slice ends.
pub fn take(bytes: &mut &[u8], max_bytes: u32) -> Option<u64> {
    read(max_bytes, || bytes.split_off_first().copied().ok_or(())).ok()?
}

#[inline]
pub fn write(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[inline]
pub fn write_signed(out: &mut Vec<u8>, value: i64) {
    write(out, zigzag(value));
}

/// The number of bytes that [`write_signed`] writes.
#[inline]
pub fn signed_size(value: i64) -> usize {
    (64 - (zigzag(value) | 1).leading_zeros() as usize).div_ceil(7)
}

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The signed number that a value in zigzag order stands for.
#[inline]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}
