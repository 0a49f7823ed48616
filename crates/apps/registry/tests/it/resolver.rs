//! Decoding of records with the schemas of a registry.

use milena_registry::resolver::Resolver;
use milena_registry::rest::{Request, handle};

use crate::Registry;

#[tokio::test]
async fn an_id_is_resolved_in_the_context_of_the_subject() {
    let mut registry = Registry::default();
    registry.check(
        r#"
        POST /subjects/counts-value/versions {$int} => {"version":1,"id":1,..
        POST /subjects/:.eu:names-value/versions {$text} => {"version":1,"id":1,..
        "#,
    );
    let state = registry.state;
    let mut resolver = Resolver::new(move |target: String| {
        let (path, query) = target.split_once('?').unwrap();
        let request = Request {
            method: "GET",
            path,
            query,
            body: b"",
        };
        let response = handle(&state, &request, &|_, _| true).response;
        Box::pin(async move { Ok((response.status, response.body)) })
    });
    // After the id, a zero byte is both the number 0 and the empty string.
    let record: [u8; 6] = [0, 0, 0, 0, 1, 0];
    for (subject, expected) in [
        ("counts-value", "0"),
        ("names-value", r#""""#),
        ("unknown-value", "0"),
    ] {
        let decoded = resolver.decode(subject, &record, None).await;
        assert_eq!(decoded, Some(Ok(expected.to_owned())), "{subject}");
    }
}
