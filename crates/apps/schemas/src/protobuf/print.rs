//! Prints a file in the layout of Confluent's registry, including its blank lines.

use std::collections::BTreeMap;

use super::lexer::quote;
use super::names::{self, join};
use super::normalize::{Normalizer, Style};
use super::syntax::{
    Block, Constant, Enum, FIELD_NUMBER_MAX, Field, File, Message, Method, Opt, Range, Ranges,
    Service, Types, option,
};

#[derive(Clone, Copy, Default)]
pub struct Printer<'a> {
    /// If present, the output is normalized: declarations are sorted, and names are resolved.
    pub normalize: Option<Normalizer<'a>>,
    pub omit_extensions: bool,
}

fn indent(text: &str) -> String {
    text.split_terminator('\n')
        .flat_map(|line| ["  ", line, "\n"])
        .collect()
}

/// Starts each section that is not empty with a line break.
fn sections(parts: &[String]) -> String {
    parts
        .iter()
        .filter(|part| !part.is_empty())
        .flat_map(|part| ["\n", part])
        .collect()
}

fn braces(head: &str, parts: &[String]) -> String {
    let parts: Vec<String> = parts.iter().map(|part| indent(part)).collect();
    format!("{head} {{{}}}\n", sections(&parts))
}

fn lines(open: char, items: &[String], close: char) -> String {
    format!("{open}\n{}{close}", indent(&items.join(",\n")))
}

fn brackets(items: &[String]) -> String {
    match items {
        [only] => format!("[{only}]"),
        _ => lines('[', items, ']'),
    }
}

impl Printer<'_> {
    pub fn file(self, file: &File) -> String {
        let scope = file.scope();
        let mut out = String::new();
        if let Some(syntax) = file
            .syntax
            .as_ref()
            .filter(|_| self.normalize.is_none() || file.is_proto3())
        {
            out += &format!("syntax = \"{syntax}\";\n");
        }
        if let Some(package) = &file.package {
            out += &format!("package {package};\n");
        }
        let imports = |keyword: &str, paths: &[String]| -> String {
            let mut paths = self.sorted(paths, |path| *path);
            if self.normalize.is_some() {
                paths.dedup();
            }
            paths
                .iter()
                .map(|path| format!("{keyword} {};\n", quote(path)))
                .collect()
        };
        out + &sections(&[
            imports("import", &file.imports) + &imports("import public", &file.public_imports),
            self.statements(&file.options, scope),
            self.types(&file.types, scope),
            self.extends(&file.types.extends, scope),
            file.services
                .iter()
                .map(|it| self.service(it, scope))
                .collect(),
        ])
    }

    fn sorted<'b, T, K: Ord>(
        self,
        items: impl IntoIterator<Item = &'b T>,
        key: impl Fn(&&'b T) -> K,
    ) -> Vec<&'b T> {
        let mut items: Vec<&T> = items.into_iter().collect();
        if self.normalize.is_some() {
            items.sort_by_cached_key(key);
        }
        items
    }

    fn type_name(self, name: &str, scope: &str) -> String {
        self.normalize
            .and_then(|it| names::full_type(it.pool, scope, name))
            .unwrap_or_else(|| name.into())
    }

    fn types(self, types: &Types, scope: &str) -> String {
        let is_shown = |it: &&Message| {
            self.normalize.is_none() || option(&it.options, "map_entry") != Some("true")
        };
        let messages = types
            .messages
            .iter()
            .filter(is_shown)
            .map(|it| self.message(it, scope));
        messages
            .chain(types.enums.iter().map(|it| self.enumeration(it, scope)))
            .collect()
    }

    fn message(self, message: &Message, outer: &str) -> String {
        let scope = &join(outer, &message.name);
        let first_number = |oneof: &&Block| oneof.fields.iter().map(|it| it.number).min();
        let oneofs = self.sorted(&message.oneofs, first_number);
        let extensions = if self.omit_extensions {
            &[][..]
        } else {
            &message.extensions
        };
        let parts = [
            self.ranges("reserved", &message.reserved, scope),
            self.statements(&message.options, scope),
            self.fields(&message.fields, false, scope),
            oneofs
                .iter()
                .map(|it| self.block("oneof", it, scope))
                .collect(),
            self.fields(&message.fields, true, scope),
            self.ranges("extensions", extensions, scope),
            self.extends(&message.types.extends, scope),
            self.types(&message.types, scope),
        ];
        braces(&format!("message {}", message.name), &parts)
    }

    fn block(self, keyword: &str, block: &Block, scope: &str) -> String {
        let parts = [
            self.statements(&block.options, scope),
            self.fields(&block.fields, false, scope),
            self.fields(&block.fields, true, scope),
        ];
        braces(&format!("{keyword} {}", block.name), &parts)
    }

    fn extends(self, extends: &[Block], scope: &str) -> String {
        let mut merged: Vec<Block> = Vec::new();
        let mut positions = BTreeMap::new();
        for extend in extends.iter().filter(|_| !self.omit_extensions) {
            let name = self.type_name(&extend.name, scope);
            let position = *positions.entry(name.clone()).or_insert(merged.len());
            match merged
                .get_mut(position)
                .filter(|_| self.normalize.is_some())
            {
                Some(earlier) => earlier.fields.extend(extend.fields.iter().cloned()),
                None => merged.push(Block {
                    name,
                    ..extend.clone()
                }),
            }
        }
        merged
            .iter()
            .map(|it| self.block("extend", it, scope))
            .collect()
    }

    fn fields(self, fields: &[Field], groups: bool, scope: &str) -> String {
        let chosen = fields.iter().filter(|it| it.group.is_some() == groups);
        self.sorted(chosen, |it| it.number)
            .iter()
            .map(|it| self.field(it, scope))
            .collect()
    }

    fn field(self, field: &Field, scope: &str) -> String {
        let label = field
            .label
            .map(|label| format!("{label} "))
            .unwrap_or_default();
        let Field { name, number, .. } = field;
        if let Some(members) = &field.group {
            let scope = &join(scope, name);
            let members = self.fields(members, false, scope) + &self.fields(members, true, scope);
            return braces(&format!("{label}group {name} = {number}"), &[members]);
        }
        let kind = self.type_name(&field.kind, scope);
        let kind = match &field.key {
            Some(key) => format!("map<{key}, {kind}>"),
            None => self.as_map(&kind).unwrap_or(label + &kind),
        };
        let mut options = field.options.clone();
        options.sort_by_key(|it| {
            ["default", "json_name"]
                .iter()
                .position(|name| !it.is_custom && it.name == *name)
        });
        format!(
            "{kind} {name} = {number}{};\n",
            self.trailing(&options, scope)
        )
    }

    /// A descriptor represents a map as a repeated entry message. Normalization restores the `map` syntax.
    fn as_map(self, kind: &str) -> Option<String> {
        let entry = self
            .normalize?
            .pool
            .get_message_by_name(kind.strip_prefix('.')?)
            .filter(|it| it.is_map_entry())?;
        let part = |number| {
            let field = entry.get_field(number)?;
            let proto = field.field_descriptor_proto();
            Some(
                proto
                    .type_name
                    .clone()
                    .unwrap_or_else(|| names::scalar_name(proto.r#type())),
            )
        };
        Some(format!("map<{}, {}>", part(1)?, part(2)?))
    }

    fn enumeration(self, parsed: &Enum, scope: &str) -> String {
        let mut body = self.ranges("reserved", &parsed.reserved, scope)
            + &self.statements(&parsed.options, scope);
        // The first value is the default, and the first of several aliases is the name that is printed.
        let is_exact = self.normalize.is_some_and(|it| it.style == Style::Exact);
        let first_name = parsed.values.first().map(|(name, _, _)| name);
        let is_default = |name: &String| is_exact && Some(name) == first_name;
        let values = self.sorted(&parsed.values, |&(name, number, _)| {
            (!is_default(name), *number, (!is_exact).then_some(name))
        });
        for (name, number, options) in values {
            body += &format!("{name} = {number}{};\n", self.trailing(options, scope));
        }
        braces(&format!("enum {}", parsed.name), &[body])
    }

    fn ranges(self, keyword: &str, statements: &[Ranges], scope: &str) -> String {
        let range = |range: &Range| match range {
            Range::Name(name) => quote(name),
            Range::Numbers(first, None) => first.to_string(),
            Range::Numbers(first, Some(last)) if first == last && self.normalize.is_some() => {
                first.to_string()
            }
            Range::Numbers(first, Some(FIELD_NUMBER_MAX..)) => format!("{first} to max"),
            Range::Numbers(first, Some(last)) => format!("{first} to {last}"),
        };
        let line = |ranges: &[Range], options: &[Opt]| {
            let ranges: Vec<String> = ranges.iter().map(range).collect();
            format!(
                "{keyword} {}{};\n",
                ranges.join(", "),
                self.trailing(options, scope)
            )
        };
        if self.normalize.is_none() {
            return statements
                .iter()
                .map(|it| line(&it.ranges, &it.options))
                .collect();
        }
        let mut single: Vec<(&Range, &[Opt])> = statements
            .iter()
            .flat_map(|it| it.ranges.iter().map(|range| (range, &it.options[..])))
            .collect();
        single.sort_by_key(|it| it.0);
        single
            .into_iter()
            .map(|(range, options)| line(std::slice::from_ref(range), options))
            .collect()
    }

    fn service(self, service: &Service, scope: &str) -> String {
        let methods = service
            .methods
            .iter()
            .map(|it| self.method(it, scope))
            .collect();
        braces(
            &format!("service {}", service.name),
            &[self.statements(&service.options, scope), methods],
        )
    }

    fn method(self, method: &Method, scope: &str) -> String {
        let [request, response] = method.message_types.each_ref().map(|(is_stream, name)| {
            let stream = if *is_stream { "stream " } else { "" };
            format!("{stream}{}", self.type_name(name, scope))
        });
        let options = indent(&self.statements(&method.options, scope));
        let body = if options.is_empty() {
            options
        } else {
            format!(" {{\n{options}}}")
        };
        format!(
            "rpc {} ({request}) returns ({response}){body};\n",
            method.name
        )
    }

    fn statements(self, options: &[Opt], scope: &str) -> String {
        self.options(options, scope)
            .iter()
            .flat_map(|it| ["option ", it, ";\n"])
            .collect()
    }

    fn trailing(self, options: &[Opt], scope: &str) -> String {
        match &self.options(options, scope)[..] {
            [] => String::new(),
            options => format!(" {}", brackets(options)),
        }
    }

    fn options(self, options: &[Opt], scope: &str) -> Vec<String> {
        let is_shown =
            |it: &&Opt| !self.omit_extensions || !it.is_custom || it.name.starts_with("confluent.");
        let mut options: Vec<Opt> = options.iter().filter(is_shown).cloned().collect();
        if let Some(normalizer) = self.normalize {
            options = normalizer.options(options, scope);
        }
        let print = |it: &Opt| {
            let name = if it.is_custom {
                format!("({})", it.name)
            } else {
                it.name.clone()
            };
            let path: String = it.path.iter().flat_map(|part| [".", part]).collect();
            let path = path.replace('[', "(").replace(']', ")");
            let value = match &it.value {
                Constant::List(items) => brackets(&self.constants(items)),
                value => self.constant(value),
            };
            format!("{name}{path} = {value}")
        };
        options.iter().map(print).collect()
    }

    fn constants(self, items: &[Constant]) -> Vec<String> {
        items.iter().map(|item| self.constant(item)).collect()
    }

    fn constant(self, constant: &Constant) -> String {
        let normalize = self.normalize.is_some();
        match constant {
            Constant::Text(text) => quote(text),
            Constant::Word(word) => {
                let number = self.normalize.and_then(|it| it.number(word));
                number.unwrap_or_else(|| word.clone())
            }
            Constant::List(items) if normalize && items.len() == 1 => self.constant(&items[0]),
            Constant::List(items) => lines('[', &self.constants(items), ']'),
            Constant::Message(members) => {
                let shown = members
                    .iter()
                    .filter(|(_, value)| !normalize || *value != Constant::List(Vec::new()));
                let members = self.sorted(shown, |it| &it.0).into_iter();
                let members: Vec<String> = members
                    .map(|(key, value)| format!("{key}: {}", self.constant(value)))
                    .collect();
                lines('{', &members, '}')
            }
        }
    }
}
