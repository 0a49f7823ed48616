//! A Kubernetes API server that lets one service account get Secrets by name, and nothing else.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_tls::ServerTls;
use rustls::{ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::tls::Authority;

const TOKEN: &str = "the-token";
const SECRETS: &str = "GET /api/v1/namespaces/kafka/secrets/";

#[derive(Default)]
pub struct State {
    secrets: BTreeMap<String, Value>,
    /// The valid token. Its file is replaced only when a request has another one.
    pub token: String,
    token_file: PathBuf,
    /// How many of the next requests fail, alternately with a closed connection and with status 503.
    pub outages: usize,
    /// The names of the Secrets that were returned.
    pub served: Vec<String>,
}

pub struct ApiServer {
    pub state: Arc<Mutex<State>>,
    /// The variables of a pod.
    pub variables: Vec<(&'static str, String)>,
}

impl ApiServer {
    pub fn start(dir: &Path) -> ApiServer {
        let authority = Authority::new();
        let key_store = authority.sign(&dir.join("api.pem"), "api");
        let keys = |key: &str| (key == "ssl.keystore.location").then(|| key_store.clone());
        let tls = ServerTls::new(&keys, &|path| fs::read(path)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let file = |name: &str, text: &str| {
            fs::write(dir.join(name), text).unwrap();
            dir.join(name).display().to_string()
        };
        let variables = vec![
            ("KUBERNETES_SERVICE_HOST", "127.0.0.1".into()),
            (
                "KUBERNETES_SERVICE_PORT",
                listener.local_addr().unwrap().port().to_string(),
            ),
            (
                "KUBERNETES_CERTS_CA_FILE",
                file("api-ca.crt", &authority.pem),
            ),
            ("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", file("token", TOKEN)),
        ];
        let state = Arc::new(Mutex::new(State {
            token: TOKEN.into(),
            token_file: dir.join("token"),
            ..State::default()
        }));
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A node may be killed during its request.
                let _ = serve(stream, &tls, &shared);
            }
        });
        ApiServer { state, variables }
    }

    pub fn put(&self, name: &str, values: &[(&str, &[u8])]) {
        let encode =
            |(key, value): &(&str, &[u8])| (key.to_string(), BASE64_STANDARD.encode(value));
        let data: BTreeMap<String, String> = values.iter().map(encode).collect();
        let secret = json!({"kind": "Secret", "data": data});
        self.state
            .lock()
            .unwrap()
            .secrets
            .insert(name.into(), secret);
    }
}

fn serve(stream: TcpStream, tls: &ServerTls, state: &Mutex<State>) -> io::Result<()> {
    let connection = ServerConnection::new(tls.config_for(None)).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(connection, stream);
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some((status, body)) = respond(&head, &mut state.lock().unwrap()) else {
        return Ok(());
    };
    let body = body.to_string();
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )?;
    stream.flush()
}

fn respond(head: &[String], state: &mut State) -> Option<(u16, Value)> {
    if state.outages > 0 {
        state.outages -= 1;
        return state.outages.is_multiple_of(2).then(|| (503, json!({})));
    }
    let name = head
        .first()?
        .strip_prefix(SECRETS)
        .and_then(|rest| rest.split(' ').next());
    let authorization = format!("authorization: Bearer {}", state.token);
    let has_token = head
        .iter()
        .any(|line| line.eq_ignore_ascii_case(&authorization));
    if !has_token {
        fs::write(&state.token_file, &state.token).unwrap();
        return Some((401, json!({})));
    }
    match name.and_then(|name| state.secrets.get_key_value(name)) {
        Some((name, secret)) => {
            state.served.push(name.clone());
            Some((200, secret.clone()))
        }
        None => Some((403, json!({"message": "secrets is forbidden"}))),
    }
}
