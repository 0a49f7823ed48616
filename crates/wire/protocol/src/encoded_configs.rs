//! Encodes a DescribeConfigs response one result at a time. A result takes several times its encoded size in memory, so
//! a response for many resources is never held as structures.

use crate::describe_configs_response::DescribeConfigsResult;
use crate::{DescribeConfigsResponse, Element, EncodeError, Message, Writer};

impl DescribeConfigsResponse {
    /// Writes a response with one result for each resource. `describe` also receives the bytes written so far.
    pub fn encode_each<R>(
        writer: &mut Writer,
        version: i16,
        throttle_time_ms: i32,
        resources: &[R],
        describe: impl Fn(&R, usize) -> DescribeConfigsResult,
    ) -> Result<(), EncodeError> {
        let is_flexible = version >= DescribeConfigsResponse::FLEXIBLE_FROM;
        writer.i32(throttle_time_ms);
        writer.length(resources.len(), is_flexible)?;
        for resource in resources {
            describe(resource, writer.position()).write(writer, version, is_flexible)?;
        }
        if is_flexible {
            writer.no_tags();
        }
        Ok(())
    }
}
