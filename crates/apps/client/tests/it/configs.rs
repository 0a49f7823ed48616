//! Describes configs at a scripted broker.

use std::net::{TcpListener, TcpStream};

use milena_base::Prng;
use milena_client::configs::{Detail, describe_topics};
use milena_client::{Client, ClientConfig};
use milena_protocol::describe_configs_response::DescribeConfigsResult;
use milena_protocol::{ApiKey, DescribeConfigsRequest, DescribeConfigsResponse, Message, Str};

use crate::wire::{next_request, respond, versions};

const APIS: &[(ApiKey, i16)] = &[(ApiKey::DescribeConfigs, 4), (ApiKey::ApiVersions, 3)];

fn serve(socket: &TcpStream) {
    while let Some((api, header, body)) = next_request(socket) {
        if api == ApiKey::ApiVersions {
            respond(socket, &header, &versions(APIS));
            continue;
        }

        let request = DescribeConfigsRequest::from_bytes(body, header.request_api_version);
        let mut response = DescribeConfigsResponse::default();
        for resource in request.expect("it is within the limit").resources {
            response.results.push(DescribeConfigsResult {
                resource_name: resource.resource_name,
                ..Default::default()
            });
        }
        respond(socket, &header, &response);
    }
}

#[test]
fn more_topics_are_described_than_fit_into_one_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || serve(&listener.accept().unwrap().0));
    let properties = [("bootstrap.servers".to_owned(), address.to_string())];
    let mut client = Client::new(ClientConfig::new(&properties.into()).unwrap(), Prng::new(1));

    let names = Vec::from_iter((0..80_000).map(|number| Str::from(format!("t{number}"))));
    let keys = ["k"; 12];
    let describing = describe_topics(&mut client, &names, Some(&keys), Detail::Value);
    let results = milena_client::run(describing).unwrap();

    let described = results.into_iter().map(|result| result.resource_name);
    assert!(described.eq(names));
}
