//! Keys whose table and value type are known at compile time. Only [`mod@crate::keys`] creates them.

use std::fmt;
use std::marker::PhantomData;

use crate::value::{Secret, Value};
use crate::{GroupSettings, NodeConfig, TopicSettings};

/// A key of the settings `S`, with a value of type `T`. `T` is an `Option` if the key can be null. A key is displayed
/// as its name.
pub struct TypedKey<S, T> {
    name: &'static str,
    /// The key's row in its table.
    pub(crate) index: usize,
    types: PhantomData<fn(&S) -> T>,
}

pub type BrokerKey<T> = TypedKey<NodeConfig, T>;
pub type TopicKey<T> = TypedKey<TopicSettings, T>;
pub type GroupKey<T> = TypedKey<GroupSettings, T>;

impl<S, T> TypedKey<S, T> {
    pub(crate) const fn new(name: &'static str, index: usize) -> Self {
        TypedKey {
            name,
            index,
            types: PhantomData,
        }
    }

    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl<S, T: ValueType> TypedKey<S, T> {
    /// Unwraps this key's parsed value. The types match, because the constant and the parser use the same row.
    pub(crate) fn read(self, value: Option<&Value>) -> T::Borrowed<'_> {
        T::from_value(value).unwrap_or_else(|| unreachable!("{self} has the value {value:?}"))
    }
}

// Deriving these would require `S` and `T` to be `Copy`.
impl<S, T> Copy for TypedKey<S, T> {}

impl<S, T> Clone for TypedKey<S, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S, T> AsRef<str> for TypedKey<S, T> {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl<S, T> fmt::Display for TypedKey<S, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

/// The type of a key's value.
pub trait ValueType {
    /// What a read returns: a copy of a number, or a reference to anything else.
    type Borrowed<'a>;

    /// Returns `None` if the value has another type.
    fn from_value(value: Option<&Value>) -> Option<Self::Borrowed<'_>>;
}

macro_rules! value_type {
    ($type:ty, $borrowed:ty, $pattern:pat => $result:expr) => {
        impl ValueType for $type {
            type Borrowed<'a> = $borrowed;

            fn from_value(value: Option<&Value>) -> Option<Self::Borrowed<'_>> {
                match value? {
                    $pattern => Some($result),
                    _ => None,
                }
            }
        }
    };
}

value_type!(bool, bool, Value::Boolean(value) => *value);
value_type!(i16, i16, Value::Short(value) => *value);
value_type!(i32, i32, Value::Int(value) => *value);
value_type!(i64, i64, Value::Long(value) => *value);
value_type!(f64, f64, Value::Double(value) => *value);
value_type!(String, &'a str, Value::String(text) | Value::Class(text) => text);
value_type!(Vec<String>, &'a [String], Value::List(items) => items);
value_type!(Secret, &'a Secret, Value::Password(secret) => secret);

impl<T: ValueType> ValueType for Option<T> {
    type Borrowed<'a> = Option<T::Borrowed<'a>>;

    fn from_value(value: Option<&Value>) -> Option<Self::Borrowed<'_>> {
        match value {
            Some(_) => T::from_value(value).map(Some),
            None => Some(None),
        }
    }
}

/// The types that can hold a number of milliseconds.
pub trait Millis: for<'a> ValueType<Borrowed<'a> = Self> + Into<i64> {}

impl Millis for i32 {}
impl Millis for i64 {}
