//! Retries, timeouts, errors and credentials, against the mock server.

use milena_tiered::StoreError;
use milena_tiered::store::Selection;

use crate::mock::{Fault, Mock};
use crate::{SECRET, open, open_with, s3_lines};

fn status(status: u16, code: &str) -> Fault {
    Fault::Status(
        status,
        format!("<Error><Code>{code}</Code><Message>{SECRET}</Message></Error>"),
    )
}

#[test]
fn transient_failures_are_retried_a_bounded_number_of_times() {
    let mock = Mock::start();
    let opened = open(&s3_lines(mock.port, "bucket"));
    let store = &*opened.store;
    mock.state()
        .faults
        .extend([status(503, "SlowDown"), Fault::CutOff]);
    opened
        .block_on(store.put("key", "0123456789".into()))
        .unwrap();
    mock.state()
        .faults
        .extend([Fault::CutOff, status(500, "InternalError")]);
    assert_eq!(
        opened.block_on(store.get_range("key", 1..9)).unwrap(),
        "12345678"
    );
    mock.state()
        .faults
        .extend((0..6).map(|_| status(503, "SlowDown")));
    let expected = StoreError::Unavailable("s3://bucket: status 503 (SlowDown)".into());
    assert_eq!(opened.block_on(store.get("key", 10)), Err(expected));
    assert_eq!(mock.state().faults.len(), 1);
}

#[test]
fn a_request_without_a_response_times_out() {
    let mock = Mock::start();
    let opened = open(&(s3_lines(mock.port, "bucket") + "remote.storage.option.timeout_ms=50"));
    mock.state().faults.push_back(Fault::Hang);
    let error = opened.block_on(opened.store.get("key", 10)).unwrap_err();
    assert_eq!(
        error,
        StoreError::Unavailable("s3://bucket: timed out after 0.05 s".into())
    );
}

#[test]
fn the_probe_names_a_wrong_bucket_or_key_without_secrets() {
    let mock = Mock::start();
    let misconfigured = open(&s3_lines(mock.port, "other"));
    let message = "s3://other: status 404 (NoSuchBucket): the bucket does not exist";
    assert_eq!(
        misconfigured.block_on(misconfigured.storage.probe("1", true)),
        Err(StoreError::Refused(message.into()))
    );
    assert!(
        misconfigured
            .block_on(misconfigured.store.delete("key"))
            .is_err()
    );
    let opened = open(&s3_lines(mock.port, "bucket"));
    mock.state()
        .faults
        .push_back(status(403, "SignatureDoesNotMatch"));
    let message = "s3://bucket: status 403 (SignatureDoesNotMatch): the credentials are wrong";
    assert_eq!(
        opened.block_on(opened.storage.probe("1", true)),
        Err(StoreError::Refused(message.into()))
    );
    assert!(!format!("{:?}", opened.storage).contains(SECRET));
    opened.block_on(opened.storage.probe("1", true)).unwrap();
    assert!(
        mock.state()
            .requests
            .iter()
            .any(|it| it.starts_with("put /bucket/kafka/milena-probe/1 "))
    );
}

#[test]
fn a_signature_in_the_url_is_not_in_the_error() {
    let mock = Mock::start();
    let opened = open(&format!(
        "remote.storage.url=az://bucket\nremote.storage.option.connection_string=\
         BlobEndpoint=http://127.0.0.1:{};SharedAccessSignature=sv=1&sig={SECRET}",
        mock.port
    ));
    mock.state()
        .faults
        .push_back(status(403, "AuthenticationFailed"));
    let error = opened.block_on(opened.store.get("key", 1)).unwrap_err();
    assert!(mock.state().requests[0].contains(&SECRET.to_lowercase()));
    assert_eq!(
        error.to_string(),
        "az://bucket: status 403 (AuthenticationFailed): the credentials are wrong"
    );
}

#[test]
fn credentials_come_from_the_options_the_environment_or_a_file_that_changes() {
    let mock = Mock::start();
    let endpoint = format!("http://127.0.0.1:{}", mock.port);
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "variable"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_SESSION_TOKEN", "session"),
    ];
    let request = |opened: &crate::Fixture| {
        opened
            .block_on(opened.store.put("key", "x".into()))
            .unwrap();
        mock.state().requests.pop().unwrap()
    };
    let sent = request(&open_with("remote.storage.url=s3://bucket", &variables).unwrap());
    assert!(
        sent.contains("credential=variable/") && sent.contains("x-amz-security-token: session")
    );
    let sent = request(&open_with(&s3_lines(mock.port, "bucket"), &variables).unwrap());
    assert!(sent.contains("credential=tester/") && !sent.contains("x-amz-security-token"));
    let file = tempfile::NamedTempFile::new().unwrap();
    let opened = open(&format!(
        "remote.log.storage.system.enable=true\n\
         rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage\n\
         rsm.config.storage.s3.bucket.name=bucket\nrsm.config.storage.s3.region=eu-west-1\n\
         rsm.config.storage.s3.endpoint.url={endpoint}\nrsm.config.storage.s3.storage.class=STANDARD_IA\n\
         rsm.config.storage.aws.credentials.file={}",
        file.path().display()
    ));
    for id in ["first", "second"] {
        std::fs::write(
            &file,
            format!("aws.access.key.id={id}\naws.secret.access.key={SECRET}"),
        )
        .unwrap();
        let sent = request(&opened);
        assert!(sent.contains(&format!("credential={id}/")) && sent.contains("/eu-west-1/s3/"));
        assert!(sent.contains("x-amz-storage-class: standard_ia"));
    }
}

#[test]
fn an_error_in_the_body_of_a_completion_is_a_failure() {
    let mock = Mock::start();
    let opened = open(&s3_lines(mock.port, "bucket"));
    let upload = |code: &str| {
        let body =
            format!("<?xml version=\"1.0\"?>\n  <Error><Code>{code}</Code><ETag>1</ETag></Error>");
        mock.state().failed_completions.push_back(body);
        opened.block_on(async {
            let mut upload = opened.store.start_upload(code).await?;
            upload.write(vec![0; (8 << 20) + 1].into()).await?;
            upload.complete().await
        })
    };
    let expected = StoreError::Refused("s3://bucket: status 200 (InvalidPart)".into());
    assert_eq!(upload("InvalidPart"), Err(expected));
    assert_eq!(upload("InternalError"), Ok(()));
    let state = mock.state();
    assert!(state.objects.keys().eq(["InternalError"]) && state.uploads.is_empty());
    let mut parts = state.requests.iter().filter(|it| it.starts_with("put "));
    assert!(parts.all(|it| it.contains("content-md5: ")));
}

#[test]
fn a_write_has_the_digest_that_object_lock_requires() {
    let mock = Mock::start();
    let opened = open(&s3_lines(mock.port, "bucket"));
    let written = opened.block_on(opened.store.put("key", "abc".into()));
    // The digest of "abc" in RFC 1321.
    let digest = "content-md5: kAFQmDzST7DWlj99KOF/cg==".to_lowercase();
    assert!(written.is_ok() && mock.state().requests[0].contains(&digest));
}

#[test]
fn a_policy_that_cannot_work_is_named() {
    let mock = Mock::start();
    let opened = open(&s3_lines(mock.port, "bucket"));
    for (code, message, meaning) in [
        ("InvalidObjectState", "", "the object is archived"),
        ("KMS.DisabledException", "", "KMS key cannot be used"),
        (
            "AccessDenied",
            "with an explicit deny in a policy",
            "a policy denies",
        ),
        (
            "AccessDenied",
            "protected by Object Lock",
            "retention policy",
        ),
    ] {
        let body =
            format!("<Error><Code>{code}</Code><Message>{message} {SECRET}</Message></Error>");
        mock.state().faults.push_back(Fault::Status(403, body));
        let error = opened.block_on(opened.store.get("key", 1)).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(meaning) && !text.contains(SECRET), "{text}");
    }
}

#[test]
fn a_narrow_listing_is_requested_first_and_the_directory_if_that_is_refused() {
    let mock = Mock::start();
    let opened = open(&s3_lines(mock.port, "bucket"));
    mock.state().objects = ["d/a1", "d/a2", "d/b"]
        .map(|key| (key.into(), Vec::new()))
        .into();
    mock.state().faults.push_back(status(501, "NotImplemented"));
    let selection = Selection {
        after: Some("d/a1"),
        ..Selection::all("d/a")
    };
    let mut keys = Vec::new();
    opened
        .block_on(
            opened
                .store
                .list_selection(selection, &mut |it| keys.push(it.key)),
        )
        .unwrap();
    assert_eq!(keys, ["d/a2"]);
    let requests = &mock.state().requests;
    assert!(
        requests[0].contains("prefix=d%2fa&start-after=d%2fa1"),
        "{requests:?}"
    );
    assert!(!requests[1].contains("start-after"));
}

#[test]
fn the_storage_class_applies_to_the_data_of_a_backup_but_not_to_heartbeats() {
    let mock = Mock::start();
    let lines = s3_lines(mock.port, "bucket");
    let opened = open(&format!(
        "{lines}\nremote.storage.option.storage_class=STANDARD_IA"
    ));
    opened.block_on(async {
        let heartbeat = opened
            .store
            .put("p/milena-backup/v2/c/g/heartbeats/1-0", "1 1".into());
        heartbeat.await.unwrap();
        let upload = opened
            .store
            .start_upload("p/milena-backup/v2/c/g/metadata/1-1");
        upload.await.unwrap().complete().await.unwrap();
    });
    let requests = &mock.state().requests;
    let has_class = requests.iter().map(|it| it.contains("x-amz-storage-class"));
    assert_eq!(Vec::from_iter(has_class), [false, true]);
}
