//! The table of targets. Each is a constant of its own, so that its program links only the code that it runs.

use milena_protocol::DECODED_BYTES_PER_BYTE_MAX;
use milena_schemas::Format::{Avro, Json, Protobuf};
use milena_tiered::objects::CHUNK_BYTES_MAX;

use crate::target::{MemoryLimit, Target};
use crate::{
    backups, batches, certificates, codecs, connection, jaas, key_stores, login, messages, otlp,
    regexes, remote_segments, responses, schemas, segments, snapshots, tokens,
};

/// For input from a peer that is not authenticated.
const BEFORE_LOGIN: MemoryLimit = MemoryLimit {
    fixed_bytes: 64 << 10,
    bytes_per_input_byte: 2,
};
/// For a parser that builds a structure for each element of its input.
const DECODED: MemoryLimit = MemoryLimit {
    fixed_bytes: 64 << 10,
    bytes_per_input_byte: DECODED_BYTES_PER_BYTE_MAX,
};
/// For a parser that also fills a table of bounded size.
const STATE: MemoryLimit = MemoryLimit {
    fixed_bytes: 4 << 20,
    ..DECODED
};
/// For input that is decompressed. One LZ4 block can have 4 MiB.
const COMPRESSED: MemoryLimit = MemoryLimit {
    fixed_bytes: 16 << 20,
    ..DECODED
};
/// An automaton for Unicode can have 10 MiB, and its compiler holds several copies.
const AUTOMATON: MemoryLimit = MemoryLimit {
    fixed_bytes: 64 << 20,
    ..DECODED
};
/// The limits of `schemas` allow 32 MiB of output for a small input, in a buffer that grows by doubling.
const SCHEMAS: MemoryLimit = MemoryLimit {
    fixed_bytes: 128 << 20,
    ..DECODED
};
/// A manifest states the size of its chunks, and a chunk is decompressed as a whole.
const REMOTE_CHUNKS: MemoryLimit = MemoryLimit {
    fixed_bytes: CHUNK_BYTES_MAX as usize + COMPRESSED.fixed_bytes,
    ..DECODED
};

pub const ALL: &[Target] = &[
    ANSWERS,
    AVRO,
    BACKUP,
    BATCH,
    CERTIFICATE,
    CODEC,
    CONNECTION,
    ECMA_REGEX,
    ISSUER_KEYS,
    JAAS,
    JSON_SCHEMA,
    KEY_STORE,
    LOGIN,
    MESSAGE,
    OTLP,
    PROTOBUF,
    RE2_REGEX,
    REMOTE_SEGMENT,
    SEGMENT,
    SIGNED_TOKEN,
    SNAPSHOT,
    ZOOKEEPER,
];

pub const ANSWERS: Target = Target {
    name: "answers",
    seeds: responses::seeds,
    parse: responses::receive_responses,
    memory: BEFORE_LOGIN,
};

pub const AVRO: Target = Target {
    name: "avro",
    seeds: || schemas::seeds(Avro),
    parse: |input| schemas::parse(Avro, input),
    memory: SCHEMAS,
};

pub const BACKUP: Target = Target {
    name: "backup",
    seeds: backups::seeds,
    parse: backups::plan_restore,
    memory: COMPRESSED,
};

pub const BATCH: Target = Target {
    name: "batch",
    seeds: batches::seeds,
    parse: batches::read,
    memory: COMPRESSED,
};

pub const CERTIFICATE: Target = Target {
    name: "certificate",
    seeds: certificates::seeds,
    parse: certificates::verify_chain,
    memory: BEFORE_LOGIN,
};

pub const CODEC: Target = Target {
    name: "codec",
    seeds: codecs::seeds,
    parse: codecs::decode,
    memory: COMPRESSED,
};

pub const CONNECTION: Target = Target {
    name: "connection",
    seeds: connection::seeds,
    parse: connection::serve,
    memory: BEFORE_LOGIN,
};

pub const ECMA_REGEX: Target = Target {
    name: "ecma-regex",
    seeds: regexes::seeds,
    parse: regexes::match_ecma,
    memory: SCHEMAS,
};

pub const ISSUER_KEYS: Target = Target {
    name: "issuer-keys",
    seeds: tokens::keys,
    parse: tokens::parse_keys,
    memory: BEFORE_LOGIN,
};

pub const JAAS: Target = Target {
    name: "jaas",
    seeds: jaas::seeds,
    parse: jaas::parse,
    memory: DECODED,
};

pub const JSON_SCHEMA: Target = Target {
    name: "json-schema",
    seeds: || schemas::seeds(Json),
    parse: |input| schemas::parse(Json, input),
    memory: SCHEMAS,
};

pub const KEY_STORE: Target = Target {
    name: "key-store",
    seeds: key_stores::seeds,
    parse: key_stores::open,
    memory: DECODED,
};

pub const LOGIN: Target = Target {
    name: "login",
    seeds: login::seeds,
    parse: login::log_in,
    memory: BEFORE_LOGIN,
};

pub const MESSAGE: Target = Target {
    name: "message",
    seeds: messages::seeds,
    parse: messages::decode,
    memory: DECODED,
};

pub const OTLP: Target = Target {
    name: "otlp",
    seeds: otlp::seeds,
    parse: otlp::push,
    memory: STATE,
};

pub const PROTOBUF: Target = Target {
    name: "protobuf",
    seeds: || schemas::seeds(Protobuf),
    parse: |input| schemas::parse(Protobuf, input),
    memory: SCHEMAS,
};

pub const RE2_REGEX: Target = Target {
    name: "re2-regex",
    seeds: regexes::seeds,
    parse: regexes::match_re2,
    memory: AUTOMATON,
};

pub const REMOTE_SEGMENT: Target = Target {
    name: "remote-segment",
    seeds: remote_segments::seeds,
    parse: remote_segments::read,
    memory: REMOTE_CHUNKS,
};

pub const SEGMENT: Target = Target {
    name: "segment",
    seeds: segments::seeds,
    parse: segments::open,
    memory: COMPRESSED,
};

pub const SIGNED_TOKEN: Target = Target {
    name: "signed-token",
    seeds: tokens::tokens,
    parse: tokens::parse_token,
    memory: BEFORE_LOGIN,
};

pub const SNAPSHOT: Target = Target {
    name: "snapshot",
    seeds: snapshots::seeds,
    parse: snapshots::load,
    memory: COMPRESSED,
};

pub const ZOOKEEPER: Target = Target {
    name: "zookeeper",
    seeds: responses::zookeeper_seeds,
    parse: responses::receive_zookeeper,
    memory: BEFORE_LOGIN,
};
