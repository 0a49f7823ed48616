//! A minimal browser: cookies, forms and redirects.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use milena_web::Pairs;

pub struct Browser {
    address: String,
    cookies: RefCell<BTreeMap<String, String>>,
}

pub struct Response {
    pub status: u16,
    head: String,
    pub text: String,
}

impl Response {
    /// Empty if the header is absent.
    pub fn header(&self, name: &str) -> String {
        let mut lines = self.head.lines().filter_map(|line| line.split_once(": "));
        let header = lines.find(|(header, _)| header.eq_ignore_ascii_case(name));
        header.map_or(String::new(), |(_, value)| value.to_owned())
    }

    /// Fails with the whole page in the message.
    #[track_caller]
    pub fn assert_contains(&self, text: &str) {
        assert!(self.text.contains(text), "{text} is not in {}", self.text);
    }

    pub fn plain_text(&self) -> String {
        without_tags(&self.text)
    }

    /// The text of each cell of each table row, including the headings.
    pub fn rows(&self) -> Vec<Vec<String>> {
        let text = self.text.replace("</th>", "</td>");
        let cells = |row: &str| row.split_terminator("</td>").map(without_tags).collect();
        let rows = text.split("<tr").skip(1);
        rows.filter_map(|row| Some(cells(row.split_once('>')?.1.split_once("</tr>")?.0)))
            .collect()
    }

    /// The hidden fields of all forms.
    pub fn hidden_fields(&self) -> Vec<(&str, &str)> {
        let inputs = self.text.split(r#"type="hidden" name=""#).skip(1);
        let fields = inputs.filter_map(|input| input.split_once(r#"" value=""#));
        fields
            .filter_map(|(name, rest)| Some((name, rest.split_once('"')?.0)))
            .collect()
    }

    /// The row whose first cell has this text.
    pub fn row(&self, name: &str) -> Vec<String> {
        let row = self.rows().into_iter().find(|row| row[0] == name);
        row.unwrap_or_else(|| panic!("there is no row {name}: {}", self.text))
    }
}

fn without_tags(markup: &str) -> String {
    let texts = markup
        .split('<')
        .filter_map(|part| Some(part.split_once('>')?.1));
    texts.collect::<String>().trim().to_owned()
}

/// The target of the link with this text.
pub fn link_target(page: &str, text: &str) -> Option<String> {
    let before = &page[..page.find(&format!(">{text}</a>"))?];
    let address = before.rsplit_once("href=\"")?.1.split('"').next()?;
    Some(address.replace("&amp;", "&"))
}

impl Browser {
    pub fn new(url: &str) -> Browser {
        let host = url.strip_prefix("http://").expect("it is http");
        Browser {
            address: host.replace("localhost", "127.0.0.1"),
            cookies: RefCell::default(),
        }
    }

    pub fn request(
        &self,
        method: &str,
        path: &str,
        host: &str,
        headers: &str,
        body: &str,
    ) -> Response {
        let cookies: Vec<String> = self
            .cookies
            .borrow()
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let mut stream = TcpStream::connect(&self.address).expect("the console listens");
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nCookie: {}\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            cookies.join("; "),
            body.len()
        );
        stream.write_all(request.as_bytes()).expect("sent");
        let mut received = Vec::new();
        stream.read_to_end(&mut received).expect("a whole answer");
        let received = String::from_utf8(received).expect("text");
        let (head, text) = received.split_once("\r\n\r\n").expect("a head");
        let status = head["HTTP/1.1 ".len()..][..3].parse().expect("a status");
        let is_chunked = head.to_lowercase().contains("transfer-encoding: chunked");
        let text = if is_chunked {
            decode_chunked(text)
        } else {
            text.to_owned()
        };
        let response = Response {
            status,
            head: head.to_owned(),
            text,
        };
        if let Some((name, value)) = response
            .header("set-cookie")
            .split(';')
            .next()
            .and_then(|c| c.split_once('='))
        {
            self.cookies
                .borrow_mut()
                .insert(name.to_owned(), value.to_owned());
        }
        response
    }

    /// Follows redirects.
    pub fn get(&self, path: &str) -> Response {
        let response = self.request("GET", path, &self.address, "", "");
        match response.status {
            303 => self.get(&response.header("location")),
            _ => response,
        }
    }

    pub fn post(&self, path: &str, headers: &str, body: &str) -> Response {
        self.request("POST", path, &self.address, headers, body)
    }

    /// The session's form token.
    pub fn form_token(&self) -> String {
        let page = self.get("/new-topic").text;
        let token = page.split("name=\"form-token\" value=\"").nth(1);
        token
            .and_then(|rest| rest.split('"').next())
            .expect("a form")
            .to_owned()
    }

    /// Submits a form and follows the redirect.
    pub fn submit(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        let fields = fields
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let origin = format!(
            "Origin: http://{}\r\nSec-Fetch-Site: same-origin\r\n",
            self.address
        );
        let response = self.post(path, &origin, &Pairs(fields.collect()).encode());
        match response.status {
            303 => self.get(&response.header("location")),
            _ => response,
        }
    }

    /// Submits the hidden fields of a page, and the entered ones.
    pub fn submit_page(&self, path: &str, page: &Response, entered: &[(&str, &str)]) -> Response {
        let mut fields = page.hidden_fields();
        fields.retain(|(name, _)| *name != "form-token");
        fields.extend_from_slice(entered);
        self.submit_with_token(path, &fields)
    }

    /// Confirms a preview. `name` is what the user types, if the preview asks for a name.
    #[track_caller]
    pub fn confirm(&self, preview: &Response, name: &str) -> Response {
        preview.assert_contains("name=\"plan\"");
        let forms = preview.text.rsplit_once("<form method=\"post\" action=\"");
        let (action, _) = forms
            .and_then(|(_, rest)| rest.split_once('"'))
            .expect("a form");
        self.submit_page(&action.replace("&amp;", "&"), preview, &[("confirm", name)])
    }

    /// Submits a form, and confirms its preview if it has one.
    pub fn submit_and_confirm(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        let response = self.submit_with_token(path, fields);
        if response.text.contains("name=\"plan\"") {
            self.confirm(&response, "")
        } else {
            response
        }
    }

    /// Opens the preview of a deletion, and confirms it with the name.
    pub fn delete(&self, list: &str, name: &str) -> Response {
        self.confirm(&self.get(&format!("/{list}/{name}/deletion")), name)
    }

    /// Like `submit`, with the session's form token.
    pub fn submit_with_token(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        let token = self.form_token();
        self.submit(path, &[fields, &[("form-token", &token)]].concat())
    }
}

fn decode_chunked(mut text: &str) -> String {
    let mut body = Vec::new();
    while let Some((length, rest)) = text.split_once("\r\n") {
        let length = usize::from_str_radix(length, 16).expect("a length");
        if length == 0 {
            return String::from_utf8(body).expect("text");
        }
        body.extend_from_slice(&rest.as_bytes()[..length]);
        text = &rest[length + 2..];
    }
    panic!("the answer broke off");
}
