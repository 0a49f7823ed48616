//! Distinguished names in the form in which they are compared (RFC 5280, section 7.1).

use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

use crate::certificate::value_text;

/// A distinguished name without regard to string types, letter case and repeated spaces. Unlike Java, this does not
/// apply Unicode normalization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanonicalName(Vec<Vec<Attribute>>);

/// An attribute's OID and value.
type Attribute = (Vec<u8>, Value);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    /// The tag and contents of a value that is not a string.
    Binary(u32, Vec<u8>),
}

impl CanonicalName {
    pub fn from_x509(name: &X509Name<'_>) -> CanonicalName {
        let components = name.iter().map(|component| {
            let mut attributes: Vec<_> = component.iter().map(canonical_attribute).collect();
            attributes.sort();
            attributes
        });
        CanonicalName(components.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this name is `base` or lies below it in the directory tree.
    pub fn is_within(&self, base: &CanonicalName) -> bool {
        self.0.starts_with(&base.0)
    }
}

fn canonical_attribute(attribute: &AttributeTypeAndValue<'_>) -> Attribute {
    let value = if let Some(text) = value_text(attribute) {
        let words: Vec<&str> = text.split(' ').filter(|word| !word.is_empty()).collect();
        Value::Text(words.join(" ").to_lowercase())
    } else {
        let value = attribute.attr_value();
        Value::Binary(value.tag().0, value.data.to_vec())
    };
    (attribute.attr_type().as_bytes().to_vec(), value)
}
