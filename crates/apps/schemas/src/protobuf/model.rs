//! A parsed Protobuf schema, linked with its imports.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor};

use super::print::Printer;
use super::syntax::File;
use super::{builtin, lift, lower, options};
use crate::error::{Limit, Result, invalid};
use crate::format::{Dependency, abridge};

/// The file name that Confluent's registry gives to a schema's own descriptor.
const ROOT: &str = "default";

#[derive(Debug)]
pub struct Protobuf {
    file: File,
    pub descriptor: FileDescriptor,
    pub text: String,
}

pub fn parse(text: &str, dependencies: &[Dependency]) -> Result<Protobuf> {
    let mut linker = Linker {
        dependencies,
        pool: DescriptorPool::new(),
        declarations: 0,
        open: Vec::new(),
    };
    let mut file = read(text, &linker.pool)?;
    let descriptor = linker.add(ROOT, &file)?;
    if linker.pool.all_extensions().len() > 0 {
        // A descriptor's custom options can only be decoded after their declarations are known.
        file = read(text, &linker.pool)?;
    }
    let text = Printer::default().file(&file);
    Ok(Protobuf {
        file,
        descriptor,
        text,
    })
}

/// Reads the text of a file or a base64 descriptor. The two cannot be confused, because a declaration needs
/// punctuation that base64 lacks.
fn read(text: &str, pool: &DescriptorPool) -> Result<File> {
    let Ok(bytes) = STANDARD.decode(text.trim()) else {
        return super::parse::file(text);
    };
    let file = lift::file(&dynamic_file(&bytes, pool)?)?;
    // The names in a descriptor are arbitrary strings. Parsing the printed form ensures that the stored text is valid.
    super::parse::file(&Printer::default().file(&file))
}

fn dynamic_file(bytes: &[u8], pool: &DescriptorPool) -> Result<DynamicMessage> {
    let name = "google.protobuf.FileDescriptorProto";
    let own = pool
        .get_message_by_name(name)
        .filter(|it| it.parent_file().name() == "google/protobuf/descriptor.proto");
    let descriptor = own
        .or_else(|| DescriptorPool::global().get_message_by_name(name))
        .expect("descriptor.proto is built in");
    DynamicMessage::decode(descriptor, bytes).map_err(|error| {
        invalid(format!(
            "the text is neither a .proto file nor a descriptor: {error}"
        ))
    })
}

struct Linker<'a> {
    dependencies: &'a [Dependency<'a>],
    pool: DescriptorPool,
    declarations: usize,
    /// The chain of files whose imports are being added.
    open: Vec<String>,
}

impl Linker<'_> {
    fn add(&mut self, path: &str, file: &File) -> Result<FileDescriptor> {
        Limit::ReferenceDepth.check(self.open.len())?;
        Limit::References.check(file.imports.len() + file.public_imports.len())?;
        self.open.push(path.into());
        for import in file.imports.iter().chain(&file.public_imports) {
            self.import(import)?;
        }
        self.open.pop();
        let proto = lower::file(path, file, &mut self.declarations)?;
        self.pool
            .add_file_descriptor_proto(proto)
            .map_err(|error| invalid(abridge(&error.to_string())))?;
        // A descriptor shares the pool, so the caller must drop it before the next file is added, or the pool is
        // copied.
        Ok(self
            .pool
            .get_file_by_name(path)
            .expect("the file was just added"))
    }

    fn import(&mut self, path: &str) -> Result<()> {
        if self.open.iter().any(|open| open == path) {
            return Err(invalid(format!("{path} imports itself")));
        }
        if self.pool.get_file_by_name(path).is_some() {
            return Ok(());
        }
        if let Some(well_known) = DescriptorPool::global().get_file_by_name(path) {
            let proto = well_known.file_descriptor_proto();
            proto
                .dependency
                .iter()
                .try_for_each(|import| self.import(import))?;
            return self
                .pool
                .add_file_descriptor_proto(proto.clone())
                .map_err(invalid);
        }
        let referenced = self
            .dependencies
            .iter()
            .find(|it| it.name == path)
            .map(|it| it.text.to_owned());
        let text = referenced
            .or_else(|| builtin::text(path))
            .ok_or_else(|| invalid(format!("the import {path} is not among the references")))?;
        let file = read(&text, &self.pool)?;
        self.add(path, &file).map(drop)
    }
}

impl Protobuf {
    pub fn normalized(&self) -> String {
        let normalize = Some(self.descriptor.parent_pool());
        Printer {
            normalize,
            omit_extensions: false,
        }
        .file(&self.file)
    }

    pub fn without_extensions(&self) -> String {
        Printer {
            normalize: None,
            omit_extensions: true,
        }
        .file(&self.file)
    }

    pub fn serialized(&self) -> Result<String> {
        let bytes = self.descriptor.file_descriptor_proto().encode_to_vec();
        let mut proto = dynamic_file(&bytes, self.descriptor.parent_pool())?;
        options::write_all(&mut proto, &self.file);
        Ok(STANDARD.encode(proto.encode_to_vec()))
    }
}
