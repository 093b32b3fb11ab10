//! Reads the body of a request, within its bounds of size and time.

use super::{Failure, Request};
use crate::limits::BODY_WITHIN;
use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::time::timeout;

/// The whole body, of at most `bytes_max` bytes. Its media type does not count, because `curl -d` names a wrong one.
pub(crate) async fn read(request: Request, bytes_max: usize) -> Result<Bytes, Failure> {
    let (head, body) = request.into_parts();
    let text = |name| {
        head.headers
            .get(name)
            .map(|it| String::from_utf8_lossy(it.as_bytes()))
    };
    if text(CONTENT_ENCODING).is_some_and(|it| !it.eq_ignore_ascii_case("identity")) {
        return Err(unsupported("the body must not be compressed"));
    }
    let is_foreign = text(CONTENT_TYPE).is_some_and(|it| has_other_charset(&it));
    drop(head);
    let too_large = || {
        let detail = format!("the body must be at most {bytes_max} bytes");
        Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "TOO_LARGE", detail)
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let bytes = match timeout(BODY_WITHIN, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => collected.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
        Ok(Err(_)) => {
            return Err(Failure::malformed(
                "body",
                "broke off or is wrongly chunked",
            ));
        }
        Err(_) => {
            let detail = format!("the body must arrive within {BODY_WITHIN:?}");
            return Err(Failure::new(
                StatusCode::REQUEST_TIMEOUT,
                "TOO_SLOW",
                detail,
            ));
        }
    };
    // Many libraries name Latin-1 by default, which does no harm to ASCII.
    if is_foreign && !bytes.is_ascii() {
        return Err(unsupported("the charset in Content-Type must be utf-8"));
    }
    Ok(bytes)
}

fn has_other_charset(media_type: &str) -> bool {
    let mut parameters = media_type.split(';').filter_map(|it| it.split_once('='));
    parameters.any(|(name, value)| {
        let charset = value.trim().trim_matches('"').replace('-', "");
        name.trim().eq_ignore_ascii_case("charset") && !charset.eq_ignore_ascii_case("utf8")
    })
}

fn unsupported(detail: &str) -> Failure {
    Failure::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "MEDIA_TYPE_UNKNOWN",
        detail,
    )
}
