//! A result of a search.

use milena_client::consumer::ConsumerRecord;
use milena_schemas::wire::SchemaId;

#[derive(Clone, Debug)]
pub struct Found {
    /// Its integers and schemas are decoded, if the search does that.
    pub record: ConsumerRecord,
    /// `None` if the record is not part of a transaction.
    pub outcome: Option<TransactionOutcome>,
    /// `None` if the value names no schema, or if the search decodes none.
    pub schema: Option<ValueSchema>,
}

/// A search reads uncommitted records, so that an open transaction hides nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    Committed,
    Aborted,
    /// This transaction or an earlier one is open.
    Undecided,
}

impl TransactionOutcome {
    pub fn name(self) -> &'static str {
        match self {
            TransactionOutcome::Committed => "committed",
            TransactionOutcome::Aborted => "aborted",
            TransactionOutcome::Undecided => "undecided",
        }
    }
}

/// The schema that a value names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueSchema {
    pub id: SchemaId,
    /// Why the value still has its stored bytes.
    pub failure: Option<String>,
}

impl ValueSchema {
    /// `schema id 7`, or `schema GUID` with its digits.
    pub fn name(&self) -> String {
        match self.id {
            SchemaId::Id(id) => format!("schema id {id}"),
            SchemaId::Guid(bytes) => format!("schema GUID {:032x}", u128::from_be_bytes(bytes)),
        }
    }

    /// A sentence, if the value could not be decoded.
    pub fn explain_failure(&self) -> Option<String> {
        let reason = self.failure.as_ref()?.trim_end_matches('.');
        let name = self.name();
        Some(format!(
            "The value names {name}, but it cannot be decoded: {reason}."
        ))
    }
}
