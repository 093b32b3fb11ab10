//! The region that the metadata of a gRPC call names.

use crate::error::malformed;
use tonic::metadata::MetadataMap;
use weir_admission::RegionName;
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
