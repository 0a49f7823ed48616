//! Converts decimal numbers between text and their unscaled value, without rounding.

use num_bigint::{BigInt, Sign};

use crate::error::{Result, bad_data};

/// Conversion takes quadratic time, so longer numbers are not converted.
pub const DIGITS_MAX: usize = 4000;

/// The number `unscaled` × 10^-`scale`.
pub struct Decimal {
    pub unscaled: BigInt,
    pub scale: i64,
}

impl Decimal {
    /// `bytes` is the unscaled value in big-endian two's complement.
    pub fn from_bytes(bytes: &[u8], scale: i64) -> Option<Decimal> {
        let is_small = bytes.len() <= DIGITS_MAX && scale.unsigned_abs() <= DIGITS_MAX as u64;
        is_small.then(|| Decimal {
            unscaled: BigInt::from_signed_bytes_be(bytes),
            scale,
        })
    }

    /// Parses a number such as `-19.99` or `1.5e3`.
    pub fn parse(text: &str) -> Option<Decimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = format!("{whole}{fraction}");
        let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
        if digits.len().max(scale.unsigned_abs() as usize) > DIGITS_MAX + 1
            || !digits.bytes().all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let magnitude: BigInt = digits.parse().ok()?;
        let is_negative = mantissa.starts_with('-');
        let unscaled = if is_negative { -magnitude } else { magnitude };
        Some(Decimal { unscaled, scale })
    }

    /// Fails if a digit would be lost.
    pub fn with_scale(self, scale: i64) -> Result<Decimal> {
        let factor = BigInt::from(10).pow(scale.abs_diff(self.scale) as u32);
        let unscaled = if scale >= self.scale {
            self.unscaled * factor
        } else if (&self.unscaled % &factor).sign() == Sign::NoSign {
            self.unscaled / factor
        } else {
            return Err(bad_data(format!(
                "the number has more than {scale} decimal places"
            )));
        };
        Ok(Decimal { unscaled, scale })
    }

    pub fn precision(&self) -> usize {
        self.unscaled.magnitude().to_string().len()
    }

    /// The unscaled value, extended to `size` bytes if a size is given.
    pub fn to_bytes(&self, size: Option<usize>) -> Result<Vec<u8>> {
        let bytes = self.unscaled.to_signed_bytes_be();
        let size = size.unwrap_or(bytes.len());
        let padding = size.checked_sub(bytes.len());
        let padding =
            padding.ok_or_else(|| bad_data(format!("the number does not fit in {size} bytes")))?;
        let is_negative = self.unscaled.sign() == Sign::Minus;
        Ok([vec![if is_negative { 0xff } else { 0 }; padding], bytes].concat())
    }
}

impl std::fmt::Display for Decimal {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Ok(scale @ 1..) = usize::try_from(self.scale) else {
            return match self.scale {
                0 => write!(out, "{}", self.unscaled),
                scale => write!(out, "{}E+{}", self.unscaled, -scale),
            };
        };
        if self.unscaled.sign() == Sign::Minus {
            out.write_str("-")?;
        }
        let digits = self.unscaled.magnitude().to_string();
        let padded = format!("{digits:0>width$}", width = scale + 1);
        let (whole, fraction) = padded.split_at(padded.len() - scale);
        write!(out, "{whole}.{fraction}")
    }
}
