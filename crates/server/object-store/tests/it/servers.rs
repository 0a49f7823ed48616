//! The conformance test against real servers, which it starts on loopback.

use std::assert_matches;
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hyper::Method;
use milena_http_client::{Client, Options, Request, Url};
use milena_tiered::StoreError;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpRequest, HttpRequestBody};

use crate::conformance::check;
use crate::{SECRET, open, s3_lines};

struct Server(Child);

impl Server {
    fn start(command: &mut Command, port: u16) -> Server {
        let server = Server(command.stdout(Stdio::null()).spawn().unwrap());
        let is_up = |_| {
            std::thread::sleep(Duration::from_millis(100));
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        };
        assert!((0..1200).any(is_up), "the server did not start");
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

fn program(variable: &str) -> Command {
    Command::new(std::env::var(variable).unwrap_or_else(|_| panic!("{variable} is not set")))
}

/// Creates the bucket, once the server is ready, and runs the tests. `lines` configures a bucket with a secret.
fn test(
    url: &str,
    sign: impl Fn(&mut HttpRequest),
    lines: impl Fn(&str, &str) -> String,
    can_abort: bool,
) {
    let opened = open(&lines("bucket", SECRET));
    let is_created = |_| {
        std::thread::sleep(Duration::from_millis(200));
        let mut signed = HttpRequest::new(HttpRequestBody::empty());
        (*signed.method_mut(), *signed.uri_mut()) = (Method::PUT, url.parse().unwrap());
        sign(&mut signed);
        let request = Request::new(Method::PUT, Url::parse(url).unwrap());
        let headers = signed.headers().iter();
        let request = headers.fold(request, |it, (name, value)| {
            it.header(name.as_str(), value.to_str().unwrap())
        });
        let response =
            opened.block_on(async { Client::new(Options::default()).send(request).await });
        response.is_ok_and(|it| it.status().is_success() || it.status() == 409)
    };
    assert!((0..150).any(is_created), "the bucket was not created");
    opened.block_on(check(&*opened.store, can_abort));
    let probe = |opened: crate::Fixture| opened.block_on(opened.storage.probe("1", true));
    assert_eq!(probe(opened), Ok(()));
    for (bucket, secret, reason) in [
        ("other", SECRET, "does not exist"),
        ("bucket", "d3Jvbmcta2V5", "are wrong"),
    ] {
        let result = probe(open(&lines(bucket, secret)));
        assert_matches!(&result, Err(StoreError::Refused(text)) if text.contains(reason));
    }
}

#[test]
#[ignore = "needs the path of MinIO's server in MINIO_BIN"]
fn minio_conforms() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut command = program("MINIO_BIN");
    command
        .current_dir(&directory)
        .args([
            "server",
            "--quiet",
            "--certs-dir",
            "certs",
            "--address",
            &format!("127.0.0.1:{port}"),
            "data",
        ])
        .envs([
            ("MINIO_ROOT_USER", "tester"),
            ("MINIO_ROOT_PASSWORD", SECRET),
        ])
        .envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
    let _server = Server::start(&mut command, port);
    let credential = AwsCredential {
        key_id: "tester".into(),
        secret_key: SECRET.into(),
        token: None,
    };
    let authorizer = AwsAuthorizer::new(&credential, "s3", "us-east-1");
    let sign = |request: &mut HttpRequest| authorizer.try_authorize(request, None).unwrap();
    let lines = |bucket: &str, secret: &str| s3_lines(port, bucket).replace(SECRET, secret);
    test(
        &format!("http://127.0.0.1:{port}/bucket"),
        sign,
        lines,
        true,
    );
}

#[test]
#[ignore = "needs the path of azurite-blob in AZURITE_BIN"]
fn azurite_conforms() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut command = program("AZURITE_BIN");
    command
        .current_dir(&directory)
        .args(["--silent", "--disableTelemetry", "--skipApiVersionCheck"])
        .args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()])
        .env("AZURITE_ACCOUNTS", format!("tester:{SECRET}"));
    let _server = Server::start(&mut command, port);
    let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(SECRET).unwrap());
    let authorizer = AzureAuthorizer::new(&credential, "tester");
    let sign = |request: &mut HttpRequest| authorizer.try_authorize(request).unwrap();
    let endpoint = format!("http://127.0.0.1:{port}/tester");
    let lines = |bucket: &str, secret: &str| {
        format!(
            "remote.storage.url=az://{bucket}\nremote.storage.option.part_bytes=5242880\n\
             remote.storage.option.connection_string=AccountName=tester;AccountKey={secret};BlobEndpoint={endpoint}"
        )
    };
    test(
        &format!("{endpoint}/bucket?restype=container"),
        sign,
        lines,
        false,
    );
}
