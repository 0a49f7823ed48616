//! The patterns of ListTransactions.

use milena_base::ErrorCode;
use milena_protocol::{
    InitProducerIdRequest, ListTransactionsRequest, ListTransactionsResponse, Str,
};
use milena_txn::TxnConfig;

use crate::world::{Output, TxnResponse, World};

fn list(ids: &[&str], pattern: &'static str) -> ListTransactionsResponse {
    let mut world = World::new(TxnConfig::default(), 1);
    world.elect(0);
    for id in ids {
        let request = InitProducerIdRequest {
            transactional_id: Some(Str::copy(id)),
            transaction_timeout_ms: 1000,
            ..Default::default()
        };
        world.request(5, request.into());
    }

    let request = ListTransactionsRequest {
        transactional_id_pattern: Some(pattern.into()),
        ..Default::default()
    };
    let (_, mut outputs) = world.request(2, request.into());
    if let Some(Output::Reply(_, response)) = outputs.pop()
        && let TxnResponse::ListTransactions(response) = *response
    {
        return response;
    }
    panic!("the request has no response");
}

#[test]
fn ids_need_not_be_ascii() {
    let listed = list(&["účet-ž", "účet-12", "ucet-1"], "účet-.").transaction_states;
    let ids = Vec::from_iter(listed.iter().map(|state| &*state.transactional_id));
    assert_eq!(ids, ["účet-ž"]);
}

#[test]
fn a_pattern_that_is_too_large_or_too_costly_is_rejected() {
    let invalid = ErrorCode::InvalidRegularExpression.code();
    assert_eq!(list(&["a"], "(.{0,100}){100}").error_code, invalid);

    let costly = "(.{1000}){9}";
    assert_eq!(list(&["a"], costly).error_code, 0);
    assert_eq!(list(&[&"日".repeat(9000)], costly).error_code, invalid);
}
