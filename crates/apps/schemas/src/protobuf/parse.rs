//! Parses the text of a `.proto` file.

use std::collections::BTreeMap;

use super::lexer::{Lexer, is_identifier};
use super::syntax::{
    Block, Constant, Enum, FIELD_NUMBER_MAX, Field, File, Message, Method, Opt, Range, Ranges,
    Service, Types,
};
use crate::error::{Limit, Result, invalid};

/// A carriage return ends a line. If that makes a file with line feeds invalid, it is read as protoc reads it.
pub fn file(text: &str) -> Result<File> {
    declarations(&mut Lexer::new(text)).or_else(|error| {
        if text.contains('\r') && text.trim_end().contains('\n') {
            declarations(&mut Lexer::with_line_ends(text, true)).map_err(|_| error)
        } else {
            Err(error)
        }
    })
}

fn declarations(lexer: &mut Lexer) -> Result<File> {
    let mut file = File::default();
    if lexer.eat("syntax") {
        lexer.expect("=")?;
        file.syntax = Some(lexer.string()?);
        if !matches!(file.syntax.as_deref(), Some("proto2" | "proto3")) {
            return Err(lexer.expected("\"proto2\" or \"proto3\""));
        }
        lexer.expect(";")?;
    } else if lexer.eat("edition") {
        return Err(invalid(
            "Protobuf editions are not supported; use proto2 or proto3",
        ));
    }
    while !lexer.peek().is_empty() {
        if file.package.is_none() && lexer.eat("package") {
            file.package = Some(lexer.package()?);
            lexer.expect(";")?;
        } else if lexer.eat("import") {
            let list = if lexer.eat("public") {
                &mut file.public_imports
            } else {
                &mut file.imports
            };
            lexer.eat("weak");
            list.push(lexer.string()?);
            lexer.expect(";")?;
        } else if lexer.eat("service") {
            file.services.push(service(lexer)?);
        } else if !option_statement(lexer, &mut file.options)?
            && !declaration(lexer, &mut file.types, 0)?
        {
            return Err(lexer.expected("a declaration"));
        }
    }
    Ok(file)
}

/// Reads an `option` statement or an empty statement, if one is next.
fn option_statement(lexer: &mut Lexer, options: &mut Vec<Opt>) -> Result<bool> {
    if lexer.eat("option") {
        options.push(option(lexer)?);
        lexer.expect(";")?;
        return Ok(true);
    }
    Ok(lexer.eat(";"))
}

/// Reads a message, an enum or an `extend` block, if one is next.
fn declaration(lexer: &mut Lexer, types: &mut Types, depth: usize) -> Result<bool> {
    if lexer.eat("message") {
        types.messages.push(message(lexer, depth + 1)?);
    } else if lexer.eat("enum") {
        types.enums.push(enumeration(lexer)?);
    } else if lexer.eat("extend") {
        let name = lexer.path()?;
        types.extends.push(block(lexer, name, depth)?);
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn message(lexer: &mut Lexer, depth: usize) -> Result<Message> {
    Limit::DeclarationDepth.check(depth)?;
    let mut message = Message {
        name: lexer.identifier()?,
        ..Message::default()
    };
    lexer.expect("{")?;
    while !lexer.eat("}") {
        if lexer.eat("reserved") {
            message.reserved.push(ranges(lexer)?);
        } else if lexer.eat("extensions") {
            message.extensions.push(ranges(lexer)?);
        } else if lexer.eat("oneof") {
            let name = lexer.identifier()?;
            let oneof = block(lexer, name, depth)?;
            if oneof
                .fields
                .iter()
                .any(|it| it.label.is_some() || it.key.is_some())
            {
                return Err(invalid(format!(
                    "the oneof {} contains a label or a map",
                    oneof.name
                )));
            }
            message.oneofs.push(oneof);
        } else if !option_statement(lexer, &mut message.options)?
            && !declaration(lexer, &mut message.types, depth)?
        {
            message.fields.push(field(lexer, depth)?);
        }
    }
    Ok(message)
}

fn block(lexer: &mut Lexer, name: String, depth: usize) -> Result<Block> {
    Limit::DeclarationDepth.check(depth)?;
    let mut block = Block {
        name,
        ..Block::default()
    };
    lexer.expect("{")?;
    while !lexer.eat("}") {
        if !option_statement(lexer, &mut block.options)? {
            block.fields.push(field(lexer, depth)?);
        }
    }
    Ok(block)
}

fn field(lexer: &mut Lexer, depth: usize) -> Result<Field> {
    let label = ["optional", "required", "repeated"]
        .into_iter()
        .find(|label| lexer.eat(label));
    let mut field = Field {
        label,
        kind: lexer.path()?,
        ..Field::default()
    };
    if field.kind == "map" && label.is_none() && lexer.eat("<") {
        field.key = Some(lexer.identifier()?);
        lexer.expect(",")?;
        field.kind = lexer.path()?;
        lexer.expect(">")?;
    }
    field.name = lexer.identifier()?;
    lexer.expect("=")?;
    field.number = lexer.integer()?;
    field.options = bracketed_options(lexer)?;
    if field.kind == "group" && field.key.is_none() && lexer.peek() == "{" {
        field.group = Some(block(lexer, String::new(), depth + 1)?.fields);
    } else {
        lexer.expect(";")?;
    }
    Ok(field)
}

fn enumeration(lexer: &mut Lexer) -> Result<Enum> {
    let mut parsed = Enum {
        name: lexer.identifier()?,
        ..Enum::default()
    };
    lexer.expect("{")?;
    while !lexer.eat("}") {
        if lexer.eat("reserved") {
            parsed.reserved.push(ranges(lexer)?);
        } else if !option_statement(lexer, &mut parsed.options)? {
            let name = lexer.identifier()?;
            lexer.expect("=")?;
            parsed
                .values
                .push((name, lexer.integer()?, bracketed_options(lexer)?));
            lexer.expect(";")?;
        }
    }
    Ok(parsed)
}

fn ranges(lexer: &mut Lexer) -> Result<Ranges> {
    let mut ranges = Vec::new();
    while ranges.is_empty() || lexer.eat(",") {
        if lexer.at_string() {
            ranges.push(Range::Name(lexer.string()?));
            continue;
        }
        let first = lexer.integer()?;
        let last = if !lexer.eat("to") {
            None
        } else if lexer.eat("max") {
            Some(FIELD_NUMBER_MAX)
        } else {
            Some(lexer.integer()?)
        };
        ranges.push(Range::Numbers(first, last));
    }
    let unread = lexer.unread_bytes();
    let options = bracketed_options(lexer)?;
    // Normalization repeats the options for each range.
    Limit::SchemaBytes.check(ranges.len() * (unread - lexer.unread_bytes()))?;
    lexer.expect(";")?;
    Ok(Ranges { ranges, options })
}

fn service(lexer: &mut Lexer) -> Result<Service> {
    let mut service = Service {
        name: lexer.identifier()?,
        ..Service::default()
    };
    lexer.expect("{")?;
    while !lexer.eat("}") {
        if option_statement(lexer, &mut service.options)? {
            continue;
        }
        lexer.expect("rpc")?;
        let mut method = Method {
            name: lexer.identifier()?,
            ..Method::default()
        };
        method.message_types[0] = method_type(lexer)?;
        lexer.expect("returns")?;
        method.message_types[1] = method_type(lexer)?;
        if lexer.eat("{") {
            while option_statement(lexer, &mut method.options)? {}
            lexer.expect("}")?;
        } else {
            lexer.expect(";")?;
        }
        service.methods.push(method);
    }
    Ok(service)
}

fn method_type(lexer: &mut Lexer) -> Result<(bool, String)> {
    lexer.expect("(")?;
    let end = (lexer.eat("stream"), lexer.path()?);
    lexer.expect(")")?;
    Ok(end)
}

fn bracketed_options(lexer: &mut Lexer) -> Result<Vec<Opt>> {
    let mut options = Vec::new();
    if lexer.eat("[") {
        while options.is_empty() || lexer.eat(",") {
            options.push(option(lexer)?);
        }
        lexer.expect("]")?;
    }
    Ok(options)
}

fn option(lexer: &mut Lexer) -> Result<Opt> {
    let is_custom = lexer.eat("(");
    let name = lexer.path()?;
    let mut path = Vec::new();
    if is_custom {
        lexer.expect(")")?;
        path = option_path(lexer)?;
    }
    lexer.expect("=")?;
    let value = constant(lexer, path.len())?;
    Ok(Opt {
        name,
        is_custom,
        path,
        value,
    })
}

/// Reads the fields after an option's name, such as `.string.(my.rule)`. An extension is returned in brackets.
fn option_path(lexer: &mut Lexer) -> Result<Vec<String>> {
    let mut path = Vec::new();
    while lexer.peek().starts_with('.') {
        for part in lexer.dotted()?.split('.').skip(1) {
            if is_identifier(part) {
                path.push(part.into());
            } else if part.is_empty() && lexer.eat("(") {
                path.push(format!("[{}]", lexer.path()?));
                lexer.expect(")")?;
            } else {
                return Err(lexer.expected("a name"));
            }
        }
        Limit::DeclarationDepth.check(path.len())?;
    }
    Ok(path)
}

fn constant(lexer: &mut Lexer, depth: usize) -> Result<Constant> {
    Limit::DeclarationDepth.check(depth)?;
    lexer.constants += 1;
    Limit::Declarations.check(lexer.constants)?;
    if lexer.at_string() {
        lexer.string().map(Constant::Text)
    } else if lexer.eat("{") {
        message_constant(lexer, "}", depth)
    } else if lexer.eat("<") {
        message_constant(lexer, ">", depth)
    } else if lexer.eat("[") {
        let mut items = Vec::new();
        while !lexer.eat("]") {
            items.push(constant(lexer, depth + 1)?);
            lexer.eat(",");
        }
        Ok(Constant::List(items))
    } else {
        lexer.word().map(Constant::Word)
    }
}

fn message_constant(lexer: &mut Lexer, end: &str, depth: usize) -> Result<Constant> {
    let mut members: Vec<(String, Constant)> = Vec::new();
    let mut positions = BTreeMap::new();
    while !lexer.eat(end) {
        let is_extension = lexer.eat("[");
        let mut key = lexer.path()?;
        if is_extension {
            // The content of an `Any` is named by its type URL.
            if lexer.eat("/") {
                key = format!("{key}/{}", lexer.path()?);
            }
            lexer.expect("]")?;
            key = format!("[{key}]");
        }
        lexer.eat(":");
        let value = constant(lexer, depth + 1)?;
        let position = *positions.entry(key.clone()).or_insert(members.len());
        match members.get_mut(position) {
            Some((_, earlier)) => append(earlier, value),
            None => members.push((key, value)),
        }
        if !lexer.eat(",") {
            lexer.eat(";");
        }
    }
    Ok(Constant::Message(members))
}

/// The values of a repeated key form one list.
pub fn append(earlier: &mut Constant, value: Constant) {
    let items = |constant| match constant {
        Constant::List(items) => items,
        single => vec![single],
    };
    let mut all = items(std::mem::replace(earlier, Constant::List(Vec::new())));
    all.extend(items(value));
    *earlier = Constant::List(all);
}
