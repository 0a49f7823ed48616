//! Requests to the active controller.

use milena_client::{Client, Error, Target};
use milena_protocol::Request;

/// Sends a request to the controller, and returns what `read` makes of the response. It retries while sending or `read`
/// fails with a retriable error. `name` is the operation in the message of a timeout.
pub(crate) async fn call<R: Request, T>(
    client: &mut Client,
    name: &'static str,
    request: &R,
    read: impl Fn(R::Response) -> Result<T, Error>,
) -> Result<T, Error> {
    let attempt = async |client: &mut Client| {
        let connection = client.connection(Target::Controller).await?;
        read(connection.call(request).await?)
    };
    client.retry(name, attempt).await
}
