//! Avro's logical types. As the specification requires, an invalid or unknown one is treated as its underlying type.

use milena_base::Uuid;

use super::decimal::{DIGITS_MAX, Decimal};
use super::model::{Body, Named, Primitive, Properties, Type};
use super::temporal::Temporal;
use crate::error::{Result, bad_data};
use crate::json::{Json, Quoted};
use crate::wire::{read_long, read_size, take, write_long};

#[derive(Debug, Clone, Copy)]
pub enum Logical {
    /// Annotates an `int` or a `long`.
    Temporal(Temporal),
    /// Annotates `bytes`, or a `fixed` of the given size.
    Binary(Binary, Option<usize>),
    /// A UUID in a `string`.
    TextUuid,
}

#[derive(Debug, Clone, Copy)]
pub enum Binary {
    Decimal {
        precision: usize,
        scale: i64,
    },
    /// A decimal whose bytes also hold its scale.
    BigDecimal,
    Uuid,
}

fn property<'a>(properties: &'a Properties, key: &str) -> Option<&'a Json> {
    properties
        .iter()
        .find(|(name, _)| name == key)
        .map(|(_, value)| value)
}

impl Logical {
    pub fn from_schema(named: &[Named], schema: &Type) -> Option<Logical> {
        let (primitive, size, properties) = match schema {
            Type::Primitive(primitive, properties) => (*primitive, None, properties),
            Type::Named(index) => match &named[*index] {
                Named {
                    body: Body::Fixed(size @ ..=DIGITS_MAX),
                    properties,
                    ..
                } => (Primitive::Bytes, Some(*size), properties),
                _ => return None,
            },
            _ => return None,
        };
        let binary = |kind| Some(Logical::Binary(kind, size));
        match (primitive, property(properties, "logicalType")?.as_str()?) {
            (Primitive::Bytes, "decimal") => binary(decimal(properties)?),
            (Primitive::Bytes, "big-decimal") if size.is_none() => binary(Binary::BigDecimal),
            (Primitive::Bytes, "uuid") if size == Some(16) => binary(Binary::Uuid),
            (Primitive::String, "uuid") => Some(Logical::TextUuid),
            (_, name) => temporal(primitive, name).map(Logical::Temporal),
        }
    }
}

fn decimal(properties: &Properties) -> Option<Binary> {
    let precision: usize = property(properties, "precision")?.number()?;
    let scale = property(properties, "scale").map_or(Some(0), Json::number::<u16>)?;
    let is_valid = precision > 0 && usize::from(scale) <= precision.min(DIGITS_MAX);
    is_valid.then_some(Binary::Decimal {
        precision,
        scale: scale.into(),
    })
}

fn temporal(primitive: Primitive, name: &str) -> Option<Temporal> {
    Some(match (primitive, name) {
        (Primitive::Int, "date") => Temporal::Date,
        (Primitive::Int, "time-millis") => Temporal::Time(3),
        (Primitive::Long, "time-micros") => Temporal::Time(6),
        (Primitive::Long, "timestamp-millis") => Temporal::Timestamp(3),
        (Primitive::Long, "timestamp-micros") => Temporal::Timestamp(6),
        (Primitive::Long, "timestamp-nanos") => Temporal::Timestamp(9),
        (Primitive::Long, "local-timestamp-millis") => Temporal::LocalTimestamp(3),
        (Primitive::Long, "local-timestamp-micros") => Temporal::LocalTimestamp(6),
        (Primitive::Long, "local-timestamp-nanos") => Temporal::LocalTimestamp(9),
        _ => return None,
    })
}

impl Binary {
    /// `None` if the bytes are not a value of this type.
    pub fn format(self, mut bytes: &[u8]) -> Option<String> {
        match self {
            Binary::Decimal { scale, .. } => Some(Decimal::from_bytes(bytes, scale)?.to_string()),
            Binary::BigDecimal => {
                let size = read_size(&mut bytes).ok()?;
                let unscaled = take(&mut bytes, size).ok()?;
                Some(Decimal::from_bytes(unscaled, read_long(&mut bytes).ok()?)?.to_string())
            }
            Binary::Uuid => Some(Uuid(bytes.try_into().ok()?).hyphenated()),
        }
    }

    /// Converts a value in readable notation. `size` is the size of a `fixed`.
    pub fn parse(self, value: &Json, size: Option<usize>) -> Result<Vec<u8>> {
        let number = || {
            let parsed = match value {
                Json::String(text) | Json::Escaped(text) | Json::Number(text) => {
                    Decimal::parse(text)
                }
                _ => None,
            };
            parsed.ok_or_else(|| bad_data("expected a decimal such as \"19.99\""))
        };
        match self {
            Binary::Decimal { precision, scale } => {
                let number = number()?.with_scale(scale)?;
                if number.precision() > precision {
                    return Err(bad_data(format!(
                        "the number exceeds the precision of {precision} digits, of which {scale} are decimal places"
                    )));
                }
                number.to_bytes(size)
            }
            Binary::BigDecimal => {
                let number = number()?;
                let mut out = Vec::new();
                let unscaled = number.to_bytes(None)?;
                write_long(&mut out, unscaled.len() as i64);
                out.extend(unscaled);
                write_long(&mut out, number.scale);
                Ok(out)
            }
            Binary::Uuid => Ok(parse_uuid(value)?.0.into()),
        }
    }

    /// If the bytes of a decimal look like a number, a JSON string for them that does not. That includes all printable
    /// text with a digit, such as `$9.9`, and the words for a missing number.
    pub fn escaped(self, bytes: &[u8]) -> Option<String> {
        let text = str::from_utf8(bytes)
            .ok()
            .filter(|_| !matches!(self, Binary::Uuid))?;
        let is_printable = |byte: &u8| byte.is_ascii_graphic() || b" \t\r\n".contains(byte);
        let is_word = ["NaN", "null"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(text.trim()));
        let is_number =
            bytes.iter().all(is_printable) && (is_word || bytes.iter().any(u8::is_ascii_digit));
        is_number.then(|| {
            let rest = Quoted(&text[1..]).to_string();
            format!("\"\\u{:04x}{}", bytes[0], &rest[1..])
        })
    }

    /// Checks bytes that were given in Avro's JSON encoding.
    pub fn check(self, bytes: &[u8]) -> Result<()> {
        if let Binary::Decimal { precision, scale } = self
            && Decimal::from_bytes(bytes, scale)
                .map_or(precision <= DIGITS_MAX, |it| it.precision() > precision)
        {
            return Err(bad_data(format!(
                "each character is read as one byte of the decimal, and the result exceeds its precision of \
                 {precision} digits"
            )));
        }
        Ok(())
    }
}

pub fn parse_uuid(value: &Json) -> Result<Uuid> {
    let example = "123e4567-e89b-12d3-a456-426614174000";
    value
        .as_str()
        .and_then(Uuid::from_hyphenated)
        .ok_or_else(|| bad_data(format!("expected a UUID such as \"{example}\"")))
}
