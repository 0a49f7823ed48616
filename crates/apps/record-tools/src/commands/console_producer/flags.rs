//! The flags of `kafka-console-producer`, and the properties derived from them.

use milena_cli::connect::{self, Properties};
use milena_cli::options::{BOOTSTRAP_SERVER, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, out};

pub const LINE_READER: &str = "org.apache.kafka.tools.LineMessageReader";

pub const SPEC: Spec = Spec {
    about: "Reads lines from standard input and writes each as a record to a topic.",
    flags: &[
        HELP,
        VERSION,
        value("topic", "topic", "REQUIRED: write to this topic."),
        BOOTSTRAP_SERVER,
        switch(
            "sync",
            "Wait for the response to each record before the next line is read.",
        ),
        value(
            "compression-codec",
            "compression-codec",
            "Compress batches with gzip, snappy, lz4, zstd or none. Without a value, gzip is used.",
        )
        .optional(),
        value("batch-size", "size", "Send a batch once it has this many bytes (batch.size).").with_default("16384"),
        value(
            "message-send-max-retries",
            "retries",
            "Retry a failed batch at most this many times (retries).",
        )
        .with_default("3"),
        value(
            "retry-backoff-ms",
            "ms",
            "Wait this many milliseconds before a retry (retry.backoff.ms).",
        )
        .with_default("100"),
        value(
            "timeout",
            "timeout_ms",
            "Wait up to this many milliseconds for more records before sending a batch (linger.ms).",
        )
        .with_default("1000"),
        value(
            "request-required-acks",
            "request required acks",
            "The required acknowledgements: none (0), the leader (1) or all in-sync replicas (-1 or all) (acks).",
        )
        .with_default("-1"),
        value(
            "request-timeout-ms",
            "request timeout ms",
            "Wait at most this many milliseconds for a response (request.timeout.ms).",
        )
        .with_default("1500"),
        value(
            "metadata-expiry-ms",
            "metadata expiration interval",
            "Refresh metadata after this many milliseconds (metadata.max.age.ms).",
        )
        .with_default("300000"),
        value(
            "max-block-ms",
            "max block on send",
            "Wait at most this many milliseconds for metadata or for buffer space (max.block.ms).",
        )
        .with_default("60000"),
        value(
            "max-memory-bytes",
            "total memory in bytes",
            "Buffer at most this many bytes of records (buffer.memory).",
        )
        .with_default("33554432"),
        value(
            "max-partition-memory-bytes",
            "memory in bytes per partition",
            "Deprecated: use --batch-size, which this flag overrides.",
        )
        .with_default("16384"),
        value(
            "line-reader",
            "reader_class",
            "Read records with this class. Only Kafka's line reader is supported.",
        )
        .with_default(LINE_READER),
        value(
            "socket-buffer-size",
            "size",
            "Ignored: the operating system chooses the size of the socket's buffer (send.buffer.bytes).",
        )
        .with_default("102400"),
        value("schema-registry", "URL", SCHEMA_HELP),
        switch(
            "logical-types",
            "With --schema-registry, read Avro's decimals, dates, times and UUIDs as text, such as \"19.99\".",
        ),
        value("property", "prop", "Deprecated: use --reader-property."),
        value("reader-property", "prop", READER_HELP),
        value(
            "reader-config",
            "config file",
            "Read the reader's properties from this file; --reader-property overrides them.",
        ),
        value(
            "producer-property",
            "producer_prop",
            "Deprecated: use --command-property.",
        ),
        value(
            "command-property",
            "producer_prop",
            "Set a property of the producer, key=value; may be repeated.",
        ),
        value(
            "producer.config",
            "config file",
            "Deprecated: use --command-config.",
        ),
        value(
            "command-config",
            "config file",
            "Read the producer's properties from this file; --command-property overrides them.",
        ),
    ],
};

const SCHEMA_HELP: &str = "Read JSON and write it with the latest schemas of TOPIC-value and TOPIC-key in this registry.\n\
The reader's properties value.subject, value.version and value.message (and key.*) choose other schemas.\n\
The producer's property basic.auth.user.info=USER:PASSWORD logs in.";

const READER_HELP: &str = "Set a property of the reader, key=value; may be repeated:\n\
parse.key=false, key.separator=\\t\n\
parse.headers=false, headers.delimiter=\\t, headers.separator=, headers.key.separator=:\n\
ignore.error=false\n\
null.marker: a field that equals this is null\n\
With headers and keys, a line is h1:v1,h2:v2\\tkey\\tvalue.";

/// Kafka's checks and warnings, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options.require(&["topic"]).map_err(Stop::Usage)?;
    for (new, old) in RENAMED_FLAGS {
        if options.has(new) && options.has(old) {
            return Err(Stop::Usage(format!(
                "Options --{new} and --{old} cannot be specified together."
            )));
        }
    }
    for (old, removed_in, new) in DEPRECATED {
        if options.has(old) {
            out(format_args!(
                "Warning: --{old} is deprecated and will be removed in {removed_in}. Use --{new} instead.\n"
            ));
        }
    }
    options.require(&["bootstrap-server"]).map_err(Stop::Usage)
}

const RENAMED_FLAGS: [(&str, &str); 3] = [
    ("command-config", "producer.config"),
    ("command-property", "producer-property"),
    ("reader-property", "property"),
];
const DEPRECATED: [(&str, &str, &str); 4] = [
    ("producer-property", "a future version", "command-property"),
    ("producer.config", "a future version", "command-config"),
    ("property", "a future version", "reader-property"),
    (
        "max-partition-memory-bytes",
        "Apache Kafka 5.0",
        "batch-size",
    ),
];

/// The producer's keys that flags set, unless the properties have them already.
const KEYS: [(&str, &str); 9] = [
    ("request-required-acks", "acks"),
    ("request-timeout-ms", "request.timeout.ms"),
    ("message-send-max-retries", "retries"),
    ("retry-backoff-ms", "retry.backoff.ms"),
    ("max-memory-bytes", "buffer.memory"),
    ("batch-size", "batch.size"),
    ("metadata-expiry-ms", "metadata.max.age.ms"),
    ("max-block-ms", "max.block.ms"),
    ("timeout", "linger.ms"),
];

/// The producer's properties. The file comes first, then the `key=value` arguments, then flags, then defaults of flags.
pub fn producer_properties(options: &Options) -> Result<Properties, String> {
    let mut properties = connect::load_flag(options, &["command-config", "producer.config"])?;
    connect::add_pairs(&mut properties, &options.values("producer-property"))?;
    connect::add_pairs(&mut properties, &options.values("command-property"))?;
    for (flag, key) in KEYS {
        let value = options.value(flag)?.unwrap_or_default();
        if options.has(flag) || !properties.contains_key(key) {
            properties.insert(key.to_string(), value.to_string());
        }
    }
    if options.has("max-partition-memory-bytes") {
        let bytes = options
            .value("max-partition-memory-bytes")?
            .unwrap_or_default();
        properties.insert("batch.size".into(), bytes.into());
    }
    connect::set_servers(&mut properties, options)?;
    if options.has("compression-codec") {
        let codec = options.value("compression-codec")?;
        let codec = codec.filter(|it| !it.is_empty()).unwrap_or("gzip");
        properties.insert("compression.type".into(), codec.into());
    }
    let codec = properties.entry("compression.type".into());
    codec.or_insert_with(|| "none".to_string());
    let id = properties.entry("client.id".into());
    id.or_insert_with(|| "console-producer".to_string());
    Ok(properties)
}

/// The reader's properties.
pub fn reader_properties(options: &Options) -> Result<Properties, String> {
    let mut properties = connect::load_flag(options, &["reader-config"])?;
    properties.extend(connect::parse_pairs(&options.values("property")));
    properties.extend(connect::parse_pairs(&options.values("reader-property")));
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codec(flags: &str) -> String {
        let line = format!("--bootstrap-server localhost:9092 --topic t {flags}");
        let args = Vec::from_iter(line.split_whitespace().map(String::from));
        let Ok(options) = SPEC.parse(&args) else {
            panic!("invalid flags: {flags}");
        };
        producer_properties(&options).unwrap()["compression.type"].clone()
    }

    #[test]
    fn only_the_flag_overrides_the_property_for_compression() {
        let property = "--command-property compression.type=zstd";
        assert_eq!(codec(""), "none");
        assert_eq!(codec(property), "zstd");
        assert_eq!(codec(&format!("{property} --compression-codec lz4")), "lz4");
    }
}
