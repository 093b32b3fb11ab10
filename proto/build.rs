//! Generates the wire types from `schema/`. protox compiles the schema in Rust, so protoc is not needed.

use prost::Message;
use std::path::PathBuf;
use tonic_prost_build::manual::{Builder, Method, Service};

const CODEC: &str = "crate::codec::Codec";
const SCHEMA: &str = "schema";
const FILES: &[&str] = &[
    "weir/v1/access.proto",
    "weir/v1/accounts.proto",
    "weir/v1/audit.proto",
    "weir/v1/admission.proto",
    "weir/v1/backup.proto",
    "weir/v1/targets.proto",
    "weir/v1/loans.proto",
    "weir/v1/cluster.proto",
    "weir/v1/history.proto",
    "weir/v1/http.proto",
    "weir/v1/keys.proto",
    "weir/v1/gateways.proto",
    "weir/v1/members.proto",
    "weir/v1/overview.proto",
    "weir/v1/replay.proto",
    "weir/v1/session.proto",
    "weir/v1/spend.proto",
    "weir/v1/tenants.proto",
    "weir/peer/v1/peer.proto",
    "weir/peer/v1/branch.proto",
    "weir/peer/v1/delegate.proto",
    "weir/peer/v1/forward.proto",
    "weir/peer/v1/history.proto",
    "weir/peer/v1/operator.proto",
];

/// `UsageRules` was released with `Eq` and `Hash`, which prost does not derive for the maps and lists that it now holds.
const COMPARABLE: [&str; 4] = [
    ".weir.v1.UsageRules",
    ".weir.v1.BillingRules",
    ".weir.v1.PriceDetails",
    ".weir.v1.PriceRow",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={SCHEMA}");
    let descriptors = protox::compile(FILES, [SCHEMA])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("weir.binpb"), descriptors.encode_to_vec())?;
    let comparable = COMPARABLE
        .iter()
        .fold(tonic_prost_build::configure(), |all, message| {
            all.message_attribute(message, "#[derive(Eq, Hash)]")
        });
    comparable
        // Ordered maps make the encoding deterministic.
        .btree_map(".")
        .bytes(".")
        // Few messages have these, and they would nearly double the size of all.
        .boxed(".weir.v1.ReleaseRequest.prepaid")
        .boxed(".weir.v1.Admitted.usage_rules")
        .codec_path(CODEC)
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Builder::new().compile(&[encoded_sessions()]);
    Ok(())
}

/// `SessionService` a second time, with its messages left encoded; see `src/frame/mod.rs`.
fn encoded_sessions() -> Service {
    let method = Method::builder()
        .name("session")
        .route_name("Session")
        .input_type("crate::frame::Encoded<crate::v1::SessionRequest>")
        .output_type("crate::frame::Encoded<crate::v1::SessionResponse>")
        .client_streaming()
        .server_streaming()
        .codec_path(CODEC);
    Service::builder()
        .package("weir.v1")
        .name("SessionService")
        .method(method.build())
        .build()
}
