//! Asks a scripted broker about many groups.

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};

use milena_base::{ErrorCode, Prng};
use milena_client::{Client, ClientConfig, Error, groups};
use milena_protocol::delete_groups_response::DeletableGroupResult;
use milena_protocol::{
    ApiKey, DeleteGroupsRequest, DeleteGroupsResponse, FindCoordinatorResponse, Message,
    OffsetFetchRequest, OffsetFetchResponse, Str,
};

use crate::wire::{next_request, respond, versions};

/// Neither FindCoordinator nor OffsetFetch has batches in these versions.
const APIS: &[(ApiKey, i16)] = &[
    (ApiKey::OffsetFetch, 7),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::ApiVersions, 3),
    (ApiKey::DeleteGroups, 2),
];

/// Returns a group's error in the DeleteGroups request with this number, or `None` to close the connection.
type Script = fn(usize, &str) -> Option<ErrorCode>;

/// Returns a client of a new broker, and the groups of each DeleteGroups request.
fn start(script: Script) -> (Client, Receiver<Vec<Str>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, deletions) = channel();
    let count = Arc::new(AtomicUsize::new(0));
    std::thread::spawn(move || {
        for socket in listener.incoming().take(10) {
            let sender = sender.clone();
            let count = count.clone();
            let delete = move |groups: Vec<Str>| {
                sender.send(groups.clone()).unwrap();
                let number = count.fetch_add(1, Ordering::Relaxed);
                let result = |group_id: Str| {
                    Some(DeletableGroupResult {
                        error_code: script(number, &group_id)?.code(),
                        group_id,
                        ..Default::default()
                    })
                };
                groups.into_iter().map(result).collect()
            };
            std::thread::spawn(move || serve(&socket.unwrap(), delete));
        }
    });
    let properties = [("bootstrap.servers".to_owned(), address.to_string())];
    let config = ClientConfig::new(&properties.into()).unwrap();
    (Client::new(config, Prng::new(1)), deletions)
}

fn serve(socket: &TcpStream, delete: impl Fn(Vec<Str>) -> Option<Vec<DeletableGroupResult>>) {
    socket.set_nodelay(true).unwrap();
    while let Some((api, header, body)) = next_request(socket) {
        let version = header.request_api_version;
        match api {
            ApiKey::FindCoordinator => {
                let response = FindCoordinatorResponse {
                    node_id: 1,
                    host: "127.0.0.1".into(),
                    port: socket.local_addr().unwrap().port().into(),
                    ..Default::default()
                };
                respond(socket, &header, &response);
            }
            ApiKey::OffsetFetch => {
                let request = OffsetFetchRequest::from_bytes(body, version).unwrap();
                let mut response = OffsetFetchResponse::default();
                if request.group_id == "g7" {
                    response.error_code = ErrorCode::GroupAuthorizationFailed.code();
                }
                respond(socket, &header, &response);
            }
            ApiKey::DeleteGroups => {
                let request = DeleteGroupsRequest::from_bytes(body, version).unwrap();
                let Some(results) = delete(request.groups_names) else {
                    return;
                };
                let response = DeleteGroupsResponse {
                    results,
                    ..Default::default()
                };
                respond(socket, &header, &response);
            }
            _ => respond(socket, &header, &versions(APIS)),
        }
    }
}

fn errors<T>(results: groups::ByGroup<T>) -> Vec<(Str, Option<ErrorCode>)> {
    let failed = |(id, result): (Str, Result<T, Error>)| Some((id, result.err()?.code()));
    results.into_iter().filter_map(failed).collect()
}

fn ids(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("g{number}")).collect()
}

#[test]
fn only_the_groups_with_a_retriable_error_are_sent_again() {
    let (mut client, deletions) = start(|number, group| match group {
        "g5" if number == 0 => Some(ErrorCode::NotCoordinator),
        "g7" => Some(ErrorCode::GroupIdNotFound),
        _ => Some(ErrorCode::None),
    });
    let results = milena_client::run(groups::delete_each(&mut client, &ids(10)));

    assert_eq!(
        errors(results),
        [("g7".into(), Some(ErrorCode::GroupIdNotFound))]
    );
    let deletions = Vec::from_iter(deletions.try_iter());
    assert_eq!(deletions[1..], [[Str::from("g5")]]);
}

#[test]
fn a_deletion_whose_response_was_lost_has_succeeded() {
    let (mut client, _deletions) = start(|number, group| match group {
        _ if number == 0 => None,
        "g7" => Some(ErrorCode::NonEmptyGroup),
        _ => Some(ErrorCode::GroupIdNotFound),
    });
    let results = milena_client::run(groups::delete_each(&mut client, &ids(10)));

    assert_eq!(
        errors(results),
        [("g7".into(), Some(ErrorCode::NonEmptyGroup))]
    );
}

#[test]
fn many_groups_are_divided_into_chunks() {
    let (mut client, deletions) = start(|_, _| Some(ErrorCode::None));
    let results = milena_client::run(groups::delete_each(&mut client, &ids(6_500)));

    assert_eq!(results.values().flatten().count(), 6_500);
    let sizes = Vec::from_iter(deletions.try_iter().map(|groups| groups.len()));
    assert_eq!(sizes, [1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 500]);
}

#[test]
fn a_broker_without_batches_is_asked_about_each_group() {
    let (mut client, _) = start(|_, _| None);
    let results = milena_client::run(groups::committed_offsets_of_each(&mut client, &ids(250)));

    assert_eq!(results.len(), 250);
    let refused = Some(ErrorCode::GroupAuthorizationFailed);
    assert_eq!(errors(results), [("g7".into(), refused)]);
}
