//! The payload of an example record.

use super::logical::{Binary, Logical};
use super::model::{Avro, Body, Primitive, Type};
use crate::error::{Budget, Limit, Result};
use crate::wire::write_long;

/// From this depth on, collections are empty and unions are null, which ends a recursive type.
const FILLED_DEPTH_MAX: usize = 4;

pub fn sample(schema: &Avro) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    write(
        schema,
        &schema.root,
        0,
        &mut Budget::for_conversion(),
        &mut out,
    )?;
    Ok(out)
}

fn write(
    schema: &Avro,
    kind: &Type,
    depth: usize,
    budget: &mut Budget,
    out: &mut Vec<u8>,
) -> Result<()> {
    Limit::Depth.check(depth)?;
    budget.spend(1)?;
    let is_filled = depth < FILLED_DEPTH_MAX;
    match kind {
        Type::Primitive(primitive, _) => {
            write_primitive(*primitive, Logical::from_schema(&schema.named, kind), out)
        }
        Type::Array(item, _) | Type::Map(item, _) => {
            if is_filled {
                write_long(out, 1);
                if matches!(kind, Type::Map(..)) {
                    write_bytes(b"key", out);
                }
                write(schema, item, depth + 1, budget, out)?;
            }
            write_long(out, 0);
        }
        Type::Union(branches) => {
            let is_null = |it: &Type| matches!(it, Type::Primitive(Primitive::Null, _));
            let index = branches
                .iter()
                .position(|it| is_null(it) != is_filled)
                .unwrap_or(0);
            write_long(out, index as i64);
            if let Some(branch) = branches.get(index) {
                write(schema, branch, depth + 1, budget, out)?;
            }
        }
        Type::Named(index) => match &schema.named[*index].body {
            Body::Record { fields, .. } => {
                for field in fields {
                    write(schema, &field.schema, depth + 1, budget, out)?;
                }
            }
            Body::Fixed(size) => {
                budget.spend(*size)?;
                out.resize(out.len() + size, 0);
            }
            Body::Enum { .. } | Body::Undefined => write_long(out, 0),
        },
    }
    Ok(())
}

fn write_primitive(primitive: Primitive, logical: Option<Logical>, out: &mut Vec<u8>) {
    match (primitive, logical) {
        (_, Some(Logical::TextUuid)) => write_bytes(b"00000000-0000-0000-0000-000000000000", out),
        (_, Some(Logical::Binary(Binary::Decimal { .. }, _))) => write_bytes(&[0], out),
        // An unscaled value of one byte, and the scale.
        (_, Some(Logical::Binary(Binary::BigDecimal, _))) => write_bytes(&[2, 0, 0], out),
        (Primitive::Null, _) => {}
        (Primitive::Float, _) => out.extend([0; 4]),
        (Primitive::Double, _) => out.extend([0; 8]),
        _ => out.push(0),
    }
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(out, bytes.len() as i64);
    out.extend(bytes);
}
