//! Requests over HTTP. An input is the name of a worker's message or of an operators' method, a space, and a body; or for an
//! operator `?` and a query.
//!
//! Reading never panics, and takes memory in proportion to the input. An error names a field, and repeats only a short part of the
//! input. A body that is accepted is JSON. An operator's message that was read is written so that it reads the same again.

use crate::memory::{BASE, Memory};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use serde::de::{DeserializeOwned, IgnoredAny};
use std::sync::LazyLock;
use weir_json::reflect::{from_body, from_query, to_json};
use weir_json::{Unreadable, parse, requests, text_of};

/// An item of two bytes becomes a value of about a hundred, in a list that grows by doubling.
const MEMORY: Memory = Memory {
    each: 256,
    base: BASE,
};
/// Bytes of an error: the path, a quote from the input, and the names of all fields.
const ERROR_BYTES_MAX: usize = 1024;

static SCHEMA: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(weir_proto::FILE_DESCRIPTOR_SET).expect("the build has checked it")
});

/// Runs an input.
///
/// # Panics
/// A property of this module is violated.
pub fn run(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b' ');
    let (Some(name), Some(input)) = (parts.next(), parts.next()) else {
        return;
    };
    match &*String::from_utf8_lossy(name) {
        "Admit" => of_worker::<requests::Admit>(input),
        "Release" => of_worker::<requests::Release>(input),
        "Extend" => of_worker::<requests::Extend>(input),
        "Cancel" => of_worker::<requests::Cancel>(input),
        "Report" => of_worker::<requests::Report>(input),
        method => {
            if let Some(message) = SCHEMA.get_message_by_name(&format!("weir.v1.{method}Request")) {
                of_operator(&message, input);
            }
        }
    }
}

fn of_worker<T: DeserializeOwned>(body: &[u8]) {
    match MEMORY.bounds(body.len(), || parse::<T>(body)) {
        Ok(_) => check_json(body),
        Err(error) => check_error(&error),
    }
}

fn of_operator(descriptor: &MessageDescriptor, input: &[u8]) {
    let query = input.strip_prefix(b"?").map(String::from_utf8_lossy);
    let read = MEMORY.bounds(input.len(), || match &query {
        Some(query) => from_query(descriptor, &[], query),
        None => from_body(descriptor, &[], input),
    });
    let message = match read {
        Ok(message) => message,
        Err(error) => return check_error(&error),
    };
    if query.is_none() {
        check_json(input);
    }
    let written = to_json(&message);
    let again = from_body(descriptor, &[], &written).expect("what is written can be read");
    let sent = DynamicMessage::decode(descriptor.clone(), again.encode_to_vec().as_slice());
    assert_eq!(to_json(&sent.expect("it was just encoded")), written);
}

fn check_json(body: &[u8]) {
    let text = text_of(body).expect("it was accepted");
    serde_json::from_str::<IgnoredAny>(text).expect("what is accepted is JSON");
}

fn check_error(error: &Unreadable) {
    assert!(
        !error.field.is_empty() && !error.detail.is_empty(),
        "{error:?}"
    );
    assert!(error.to_string().len() <= ERROR_BYTES_MAX, "{error}");
}
