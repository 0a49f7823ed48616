//! Flags of `kafka-dump-log`.

use milena_cli::options::{HELP, Spec, VERSION, switch, value};

const STRING_DECODER: &str = "org.apache.kafka.tools.api.StringDecoder";

pub const SPEC: Spec = Spec {
    about: "Prints the contents of log segments, snapshots and indexes.",
    flags: &[
        HELP,
        VERSION,
        switch("print-data-log", "Show the records' keys and values."),
        switch(
            "verify-index-only",
            "Check an index against its log, and show only differences.",
        ),
        switch(
            "index-sanity-check",
            "Check an index as a broker does when it starts.",
        ),
        value(
            "files",
            "file1, file2, ...",
            "REQUIRED: show these files, separated by commas.",
        ),
        value(
            "max-message-size",
            "size",
            "Ignored: batches are always read in full.",
        )
        .with_default("5242880"),
        value("max-bytes", "size", "Read at most this many bytes of each segment.").with_default("2147483647"),
        switch("deep-iteration", "Show each record, not only the batches."),
        value(
            "value-decoder-class",
            "class",
            "With --print-data-log, decode values with this class: String-, Integer-, Long- or DefaultDecoder.",
        )
        .with_default(STRING_DECODER)
        .optional(),
        value(
            "key-decoder-class",
            "class",
            "With --print-data-log, decode keys with this class: String-, Integer-, Long- or DefaultDecoder.",
        )
        .with_default(STRING_DECODER)
        .optional(),
        switch(
            "offsets-decoder",
            "Show records of __consumer_offsets as JSON.",
        ),
        switch(
            "transaction-log-decoder",
            "Show records of __transaction_state as JSON.",
        ),
        switch(
            "cluster-metadata-decoder",
            "Show records of __cluster_metadata as JSON.",
        ),
        switch("remote-log-metadata-decoder", "Show records of __remote_log_metadata as text."),
        switch(
            "share-group-state-decoder",
            "Show records of __share_group_state as JSON.",
        ),
        switch(
            "skip-record-metadata",
            "Omit the offsets, sizes and other metadata of records.",
        ),
    ],
};
