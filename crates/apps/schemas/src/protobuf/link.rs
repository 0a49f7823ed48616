//! Adds a file and its imports to a pool.
//!
//! Confluent's registry resolves a type name among all references and well-known files, whatever the file imports.
//! Here, the imports are searched first, and a file that declares a missing type becomes an additional import.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::names::{file_of, join, search};
use super::syntax::File;
use super::{builtin, empty_any, lower, model, repair};
use crate::error::{Error, Limit, Result, invalid};
use crate::format::{Dependency, abridge};

static WELL_KNOWN: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut linker = Linker::new(&[]);
    linker.pool = DescriptorPool::global();
    for path in builtin::paths() {
        linker.import(path).expect("the built-in files are valid");
    }
    linker.pool
});

pub struct Linker<'a> {
    dependencies: &'a [Dependency<'a>],
    pub pool: DescriptorPool,
    /// The first reason for which protoc would reject one of the files.
    pub defect: Option<String>,
    declarations: usize,
    /// The chain of files whose imports are being added.
    open: Vec<String>,
    /// The files that could not be added. They are not tried again.
    failed: BTreeSet<String>,
}

/// What a file can refer to.
struct Visible {
    /// The full names of its own types.
    declared: BTreeSet<String>,
    /// Its imports, and what they import publicly.
    files: BTreeSet<String>,
    /// The imports that the file lacks.
    added: Vec<String>,
}

impl<'a> Linker<'a> {
    pub fn new(dependencies: &'a [Dependency<'a>]) -> Linker<'a> {
        Linker {
            dependencies,
            pool: DescriptorPool::new(),
            defect: None,
            declarations: 0,
            open: Vec::new(),
            failed: BTreeSet::new(),
        }
    }

    pub fn add(&mut self, path: &str, file: &File, is_stored: bool) -> Result<()> {
        Limit::ReferenceDepth.check(self.open.len())?;
        Limit::References.check(file.all_imports().count())?;
        self.open.push(path.into());
        let proto = self.lower(path, file);
        self.open.pop();
        let mut proto = proto?;
        let defect = repair::repair(&mut proto, is_stored);
        self.defect = self.defect.take().or(defect);
        let added = self.pool.add_file_descriptor_proto(proto);
        added.map_err(|error| invalid(abridge(&error.to_string())))
    }

    /// Adds the imports, and returns a descriptor in which all type names are full names.
    fn lower(&mut self, path: &str, file: &File) -> Result<FileDescriptorProto> {
        let mut present = BTreeSet::new();
        let mut missing = None;
        for import in file.all_imports() {
            if self.import(import)? {
                present.insert(import);
            } else {
                missing.get_or_insert(format!("the import {import} is not among the references"));
            }
        }
        let mut proto = lower::file(path, file, &mut self.declarations)?;
        let filter_present = |paths: &[String]| {
            Vec::from_iter(paths.iter().filter(|it| present.contains(it)).cloned())
        };
        let private = filter_present(&file.imports);
        let public = filter_present(&file.public_imports);
        proto.public_dependency = (private.len() as i32..).take(public.len()).collect();
        proto.dependency = [private, public].concat();
        let mut visible = self.visible(&proto);
        for (scope, name) in type_names(&mut proto) {
            let Some(full_name) = self.resolve(&mut visible, &scope, name)? else {
                return Err(invalid(match missing {
                    Some(missing) => format!("the name '{name}' is not defined, and {missing}"),
                    None => format!("the name '{name}' is not defined"),
                }));
            };
            *name = format!(".{full_name}");
        }
        let unimported = visible
            .added
            .first()
            .map(|it| format!("{it} is used but not imported"));
        self.defect = self.defect.take().or(unimported);
        proto.dependency.extend(visible.added);
        Ok(proto)
    }

    fn visible(&self, proto: &FileDescriptorProto) -> Visible {
        let mut declared = BTreeSet::new();
        let mut files = BTreeSet::new();
        declare(
            proto.package(),
            &proto.message_type,
            &proto.enum_type,
            &mut declared,
        );
        let imports = proto.dependency.iter();
        let mut pending: Vec<_> = imports
            .filter_map(|it| self.pool.get_file_by_name(it))
            .collect();
        while let Some(file) = pending.pop() {
            if files.insert(file.name().to_owned()) {
                pending.extend(file.public_dependencies());
            }
        }
        Visible {
            declared,
            files,
            added: Vec::new(),
        }
    }

    fn resolve(
        &mut self,
        visible: &mut Visible,
        scope: &str,
        name: &str,
    ) -> Result<Option<String>> {
        let is_visible = |full: &str| {
            visible.declared.contains(full)
                || file_of(&self.pool, full).is_some_and(|it| visible.files.contains(it.name()))
        };
        if let Some(full) = search(scope, name, |full| {
            is_visible(full).then(|| full.to_owned())
        }) {
            return Ok(Some(full));
        }
        self.import_references()?;
        let found = search(scope, name, |full| {
            let file = file_of(&self.pool, full).or_else(|| file_of(&WELL_KNOWN, full))?;
            Some((full.to_owned(), file.name().to_owned()))
        });
        let Some((full, path)) = found else {
            return Ok(None);
        };
        self.import(&path)?;
        visible.files.insert(path.clone());
        visible.added.push(path);
        Ok(Some(full))
    }

    /// Adds the references that the current file can depend on, which are those before it. One that cannot be added is
    /// ignored, because it can be a second copy of an imported file under another name.
    fn import_references(&mut self) -> Result<()> {
        let is_open = |it: &Dependency| self.open.iter().any(|open| open == it.name);
        let end = self.dependencies.iter().position(is_open);
        for dependency in &self.dependencies[..end.unwrap_or(self.dependencies.len())] {
            if self.failed.contains(dependency.name)
                || self.pool.get_file_by_name(dependency.name).is_some()
            {
                continue;
            }
            // A pool is not restored completely after an error. The copy makes the work quadratic, so it is counted.
            let before = self.pool.clone();
            self.declarations += before.all_messages().len() / 8;
            match self.import(dependency.name) {
                Err(Error::Invalid(_)) => {
                    self.pool = before;
                    self.failed.insert(dependency.name.into());
                }
                other => other.map(drop)?,
            }
        }
        Ok(())
    }

    /// Returns false if the file is neither a reference nor well known.
    fn import(&mut self, path: &str) -> Result<bool> {
        if self.open.iter().any(|open| open == path) {
            return Err(invalid(format!("{path} imports itself")));
        }
        if self.failed.contains(path) {
            return Err(invalid(format!("the import {path} is invalid")));
        }
        if self.pool.get_file_by_name(path).is_some() {
            return Ok(true);
        }
        if let Some(well_known) = DescriptorPool::global().get_file_by_name(path) {
            let mut proto = well_known.file_descriptor_proto().clone();
            empty_any::declare_placeholder(&mut proto);
            for import in &proto.dependency {
                self.import(import)?;
            }
            self.pool
                .add_file_descriptor_proto(proto)
                .map_err(invalid)?;
            return Ok(true);
        }
        let referenced = self.dependencies.iter().find(|it| it.name == path);
        let Some(text) = referenced
            .map(|it| it.text.to_owned())
            .or_else(|| builtin::text(path))
        else {
            return Ok(false);
        };
        self.add(path, &model::read(&text)?, true).map(|()| true)
    }
}

fn declare(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    names: &mut BTreeSet<String>,
) {
    names.extend(enums.iter().map(|it| join(scope, it.name())));
    for message in messages {
        let name = join(scope, message.name());
        declare(&name, &message.nested_type, &message.enum_type, names);
        names.insert(name);
    }
}

/// Each use of a type, with the scope in which its name is resolved.
type Uses<'a> = Vec<(String, &'a mut String)>;

fn type_names(file: &mut FileDescriptorProto) -> Uses<'_> {
    let scope = file.package().to_owned();
    let mut uses = Vec::new();
    for method in file.service.iter_mut().flat_map(|it| &mut it.method) {
        let names = method.input_type.iter_mut().chain(&mut method.output_type);
        uses.extend(names.map(|name| (scope.clone(), name)));
    }
    field_types(&scope, &mut file.extension, &mut uses);
    message_types(&scope, &mut file.message_type, &mut uses);
    uses
}

fn message_types<'a>(outer: &str, messages: &'a mut [DescriptorProto], uses: &mut Uses<'a>) {
    for message in messages {
        let scope = join(outer, message.name());
        field_types(&scope, &mut message.field, uses);
        field_types(&scope, &mut message.extension, uses);
        message_types(&scope, &mut message.nested_type, uses);
    }
}

fn field_types<'a>(scope: &str, fields: &'a mut [FieldDescriptorProto], uses: &mut Uses<'a>) {
    let names = fields
        .iter_mut()
        .flat_map(|it| it.type_name.iter_mut().chain(&mut it.extendee));
    uses.extend(names.map(|name| (scope.to_owned(), name)));
}
