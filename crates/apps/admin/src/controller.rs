//! Requests to the active controller.

use milena_base::{BrokerId, ErrorCode};
use milena_client::{Client, Error, Target};
use milena_protocol::{Request, UnregisterBrokerRequest, UnregisterControllerRequest};

/// Sends a request to the controller, and returns what `read` makes of the response. It retries while sending or `read`
/// fails with a retriable error. `name` is the operation in the message of a timeout.
pub async fn call<R: Request, T>(
    client: &mut Client,
    name: &'static str,
    request: &R,
    read: impl Fn(R::Response) -> Result<T, Error>,
) -> Result<T, Error> {
    let attempt =
        async |client: &mut Client| read(client.call_once(Target::Controller, request).await?);
    client.retry(name, attempt).await
}

/// Like [`call`], for a request that is not idempotent. `already_applied` counts as success only after an attempt whose
/// response was lost.
pub async fn change<R: Request>(
    client: &mut Client,
    name: &'static str,
    already_applied: ErrorCode,
    request: &R,
    check: impl Fn(R::Response) -> Result<(), Error>,
) -> Result<(), Error> {
    let attempt =
        async |client: &mut Client| check(client.call_once(Target::Controller, request).await?);
    client.change(name, already_applied, attempt).await
}

/// Fails with `BrokerIdNotRegistered` if the broker was not registered before the call.
pub async fn unregister_broker(client: &mut Client, id: BrokerId) -> Result<(), Error> {
    let request = UnregisterBrokerRequest { broker_id: id.0 };
    let already_applied = ErrorCode::BrokerIdNotRegistered;
    change(
        client,
        "unregisterBroker",
        already_applied,
        &request,
        |response| Error::check(response.error_code, response.error_message.as_deref()),
    )
    .await
}

/// Fails with `ControllerIdNotRegistered` if the controller was not registered before the call.
pub async fn unregister_controller(client: &mut Client, id: BrokerId) -> Result<(), Error> {
    let request = UnregisterControllerRequest {
        controller_id: id.0,
    };
    let already_applied = ErrorCode::ControllerIdNotRegistered;
    change(
        client,
        "unregisterController",
        already_applied,
        &request,
        |response| Error::check(response.error_code, response.error_message.as_deref()),
    )
    .await
}
