//! `POST /v1/embeddings`.

use crate::mock::call::{Api, Body, MockCall, Refusal, Request, invalid};
use crate::mock::limits::{INPUTS_MAX, NUMBERS_MAX, VECTOR_LENGTH_MAX};
use crate::mock::provider::{Provider, Refused};
use axum::extract::State;
use axum::response::Response;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Numbers in an embedding, unless the request says.
const VECTOR_LENGTH: u64 = 256;

/// The vectors that a request asks for.
struct Wanted {
    /// A digest of each input, so that equal inputs get equal vectors.
    seeds: Vec<u64>,
    length: u64,
    is_base64: bool,
}

pub(in crate::mock) async fn create(
    State(provider): State<Provider>,
    body: Body,
) -> Result<Response, Refused> {
    let (answer, wanted) = provider.arrive(Api::OpenAi, body, read)?;
    let data = wanted.seeds.iter().enumerate().map(|(index, seed)| {
        json!({ "object": "embedding", "index": index, "embedding": wanted.vector(*seed) })
    });
    let tokens = answer.call.input_tokens;
    let body = json!({
        "object": "list",
        "data": Vec::from_iter(data),
        "model": answer.call.model,
        "usage": { "prompt_tokens": tokens, "total_tokens": tokens },
    });
    Ok(answer.whole(super::headers(&answer), body).await)
}

fn read(request: &Request) -> Result<(MockCall, Wanted), Refusal> {
    let call = request.call(Api::OpenAi, "input", &[], Some(0))?;
    let inputs = match request.get("input") {
        // A list of numbers is one input, as tokens.
        Some(Value::Array(items)) if !items.iter().all(Value::is_number) => items.as_slice(),
        input => input.map(std::slice::from_ref).unwrap_or_default(),
    };
    let length = request.count("dimensions")?.unwrap_or(VECTOR_LENGTH);
    if length > VECTOR_LENGTH_MAX {
        return Err(invalid(
            "dimensions",
            &format!("must be at most {VECTOR_LENGTH_MAX}"),
        ));
    }
    let most = (NUMBERS_MAX / length).min(INPUTS_MAX);
    if inputs.len() as u64 > most {
        return Err(invalid(
            "input",
            &format!("must have at most {most} items with {length} dimensions"),
        ));
    }
    let is_base64 = match request.get("encoding_format").map(Value::as_str) {
        None | Some(Some("float")) => false,
        Some(Some("base64")) => true,
        Some(_) => return Err(invalid("encoding_format", "must be float or base64")),
    };
    let digest = |input: &Value| {
        let mut hasher = DefaultHasher::new();
        input.hash(&mut hasher);
        hasher.finish()
    };
    let seeds = inputs.iter().map(digest).collect();
    Ok((
        call,
        Wanted {
            seeds,
            length,
            is_base64,
        },
    ))
}

impl Wanted {
    /// A vector whose norm is 1, as OpenAI's are.
    fn vector(&self, seed: u64) -> Value {
        let (mut rng, size) = (
            StdRng::seed_from_u64(seed),
            (self.length as f32).sqrt().recip(),
        );
        let numbers = (0..self.length).map(|_| if rng.random() { size } else { -size });
        if self.is_base64 {
            let bytes = Vec::from_iter(numbers.flat_map(f32::to_le_bytes));
            data_encoding::BASE64.encode(&bytes).into()
        } else {
            numbers.collect()
        }
    }
}
