//! Removes a controller's registration, for `kafka-cluster` and `kafka-metadata-quorum`.

use milena_base::ErrorCode;
use milena_client::{Client, Error, Target};
use milena_protocol::UnregisterControllerRequest;

pub(crate) async fn unregister_controller(
    client: &mut Client,
    controller_id: i32,
) -> Result<(), Error> {
    let request = UnregisterControllerRequest { controller_id };
    let unregister = async |client: &mut Client| {
        let connection = client.connection(Target::Controller).await?;
        let response = connection.call(&request).await?;
        Error::check(response.error_code, response.error_message.as_deref())
    };
    let already_applied = ErrorCode::ControllerIdNotRegistered;
    let call = "unregisterController";
    client.change(call, already_applied, unregister).await
}
