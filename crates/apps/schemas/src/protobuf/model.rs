//! A parsed Protobuf schema, linked with its imports.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor};

use super::compatibility::oneof_of;
use super::link::Linker;
use super::normalize::{Normalizer, Style};
use super::print::Printer;
use super::syntax::File;
use super::{confluent, lift, lower, options, repair};
use crate::error::{Result, invalid};
use crate::format::Dependency;

/// The file name that Confluent's registry gives to a schema's own descriptor.
const ROOT: &str = "default";

#[derive(Debug)]
pub struct Protobuf {
    file: File,
    /// If the schema was sent as a descriptor, the file with all of its options. Milena's first release stored that.
    detailed: Option<File>,
    pub descriptor: FileDescriptor,
    pub text: String,
    /// A reason for which protoc would reject the schema.
    pub defect: Option<String>,
}

pub fn parse(text: &str, dependencies: &[Dependency], strict: bool) -> Result<Protobuf> {
    let file = read(text)?;
    let stored = Printer::default().file(&file);
    if strict && stored.is_empty() {
        return Err(invalid("the file declares nothing"));
    }
    let mut linker = Linker::new(dependencies);
    linker.add(ROOT, &file, !strict)?;
    let Linker { pool, defect, .. } = linker;
    // A descriptor's custom options can only be decoded after their declarations are known.
    let lifted =
        descriptor_bytes(text).and_then(|it| lift::file(&dynamic_file(&it, &pool).ok()?).ok());
    Ok(Protobuf {
        file,
        detailed: lifted.and_then(|it| validated(&it).ok()),
        descriptor: pool
            .get_file_by_name(ROOT)
            .expect("the file was just added"),
        text: stored,
        defect,
    })
}

/// The text that would be stored, without resolving any name.
pub fn unlinked_text(text: &str) -> Result<String> {
    let file = match descriptor_bytes(text) {
        Some(bytes) => reduced(&decode(&bytes)?)?,
        None => super::parse::file(text)?,
    };
    Ok(Printer::default().file(&file))
}

/// Text and base64 cannot be confused, because a declaration needs punctuation that base64 lacks.
fn descriptor_bytes(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.trim()).ok()
}

/// Reads the text of a file or a base64 descriptor.
pub fn read(text: &str) -> Result<File> {
    let Some(bytes) = descriptor_bytes(text) else {
        return super::parse::file(text);
    };
    let proto = decode(&bytes)?;
    if lift::has_groups(&proto) {
        return Err(invalid(
            "a descriptor cannot contain groups; send the schema as text",
        ));
    }
    reduced(&proto)
}

/// Another option can have the same number as Confluent's.
fn decode(bytes: &[u8]) -> Result<DynamicMessage> {
    dynamic_file(bytes, &confluent::OPTIONS)
        .or_else(|_| dynamic_file(bytes, &DescriptorPool::global()))
}

fn reduced(proto: &DynamicMessage) -> Result<File> {
    let mut file = lift::file(proto)?;
    confluent::reduce(&mut file);
    validated(&file)
}

/// The names in a descriptor are arbitrary strings. Parsing the printed form ensures that the stored text is valid.
fn validated(file: &File) -> Result<File> {
    super::parse::file(&Printer::default().file(file))
}

fn dynamic_file(bytes: &[u8], pool: &DescriptorPool) -> Result<DynamicMessage> {
    let name = "google.protobuf.FileDescriptorProto";
    let from_pool = pool
        .get_message_by_name(name)
        .filter(|it| it.parent_file().name() == "google/protobuf/descriptor.proto");
    let descriptor = from_pool
        .or_else(|| DescriptorPool::global().get_message_by_name(name))
        .expect("descriptor.proto is built in");
    DynamicMessage::decode(descriptor, bytes).map_err(|error| {
        invalid(format!(
            "the text is neither a .proto file nor a descriptor: {error}"
        ))
    })
}

impl Protobuf {
    fn print(&self, file: &File, style: Option<Style>) -> String {
        let pool = self.descriptor.parent_pool();
        let normalize = style.map(|style| Normalizer { pool, style });
        Printer {
            normalize,
            omit_extensions: false,
        }
        .file(file)
    }

    pub fn normalized(&self) -> String {
        self.print(&self.file, Some(Style::Exact))
    }

    /// See [`crate::Schema::known_texts`].
    pub fn known_texts(&self, normalize: bool) -> Vec<String> {
        let styles: &[_] = if normalize {
            &[
                Some(Style::Exact),
                Some(Style::FirstRelease),
                Some(Style::Confluent),
            ]
        } else {
            &[None]
        };
        let files = self.detailed.iter().chain([&self.file]);
        let mut texts: Vec<String> = files
            .flat_map(|file| styles.iter().map(|style| self.print(file, *style)))
            .collect();
        texts.dedup();
        texts
    }

    /// The file that declares the messages. A file that only imports another one publicly stands for that file.
    pub fn effective_file(&self) -> FileDescriptor {
        let mut file = self.descriptor.clone();
        while file.messages().len() + file.enums().len() == 0
            && file.public_dependencies().len() == 1
        {
            let imported = file.public_dependencies().next();
            file = imported.expect("it has one");
        }
        file
    }

    pub fn without_extensions(&self) -> String {
        Printer {
            normalize: None,
            omit_extensions: true,
        }
        .file(&self.file)
    }

    pub fn serialized(&self) -> Result<String> {
        let mut linked = self.descriptor.file_descriptor_proto().clone();
        repair::restore(&mut linked, lower::file(ROOT, &self.file, &mut 0)?);
        let mut proto = dynamic_file(&linked.encode_to_vec(), self.descriptor.parent_pool())?;
        options::write_all(&mut proto, &self.file);
        Ok(STANDARD.encode(proto.encode_to_vec()))
    }

    /// The fields of the messages at the top of the file. Like Confluent's registry, it omits those in oneofs.
    pub fn fields(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for message in self.effective_file().messages() {
            let fields = message.fields().filter(|it| oneof_of(it).is_none());
            names.extend(fields.map(|it| repair::declared_name(it.name()).into()));
        }
        names
    }
}
