//! The region and the routing that the metadata of a gRPC call names.

use crate::error::malformed;
use crate::request::Routing;
use tonic::metadata::MetadataMap;
use weir_admission::RegionName;
use weir_proto::FORWARD_HEADER;
use weir_proto::error::WireError;
use weir_proto::region::REGION_HEADER;

/// The region that the caller names.
pub(crate) fn region_of(metadata: &MetadataMap) -> Result<Option<RegionName>, WireError> {
    let Some(value) = metadata.get_bin(REGION_HEADER) else {
        return Ok(None);
    };
    let text = value
        .to_bytes()
        .ok()
        .and_then(|it| String::from_utf8(it.into()).ok());
    let text = text.ok_or_else(|| malformed(REGION_HEADER, "must be UTF-8".into()))?;
    RegionName::new(&text)
        .map(Some)
        .map_err(|rule| malformed(REGION_HEADER, rule.to_string()))
}

/// Whether the caller wants its call forwarded, because it cannot reach the leader.
pub(crate) fn routing_of(metadata: &MetadataMap) -> Result<Routing, WireError> {
    match metadata.get(FORWARD_HEADER) {
        None => Ok(Routing::Redirect),
        Some(value) if value.as_bytes() == b"1" => Ok(Routing::Forward),
        Some(_) => Err(malformed(
            FORWARD_HEADER,
            "must be 1, or be left out".into(),
        )),
    }
}
