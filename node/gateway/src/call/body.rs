//! Reads a request's body within its bounds, or gets rid of it.

use super::room::RoomPlace;
use crate::config::Bounds;
use crate::limits::{DISCARD_BYTES_MAX, DISCARD_WITHIN};
use crate::refusal::{Cause, Refusal};
use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

/// The body of a caller's request.
pub(super) struct RequestBody {
    /// `None` once it has been read to its end.
    incoming: Option<Incoming>,
    /// True if the caller sends it only when it is asked to, which reading does.
    is_held_back: bool,
    /// The bytes that have arrived.
    pub(super) bytes: usize,
}

impl RequestBody {
    pub(super) fn new(incoming: Incoming, headers: &HeaderMap) -> RequestBody {
        RequestBody {
            incoming: Some(incoming).filter(|it| !it.is_end_stream()),
            is_held_back: headers.contains_key(EXPECT),
            bytes: 0,
        }
    }

    /// The length of what is unread, if the caller has stated one.
    fn rest(&self) -> Option<u64> {
        (self.incoming.as_ref()).map_or(Some(0), |it| it.size_hint().exact())
    }

    /// The length that the caller has stated, or else 0. Refuses one that is too large.
    pub(super) fn claimed(&self, bounds: &Bounds) -> Result<usize, Refusal> {
        let claimed = usize::try_from(self.rest().unwrap_or(0)).unwrap_or(usize::MAX);
        check_length(claimed, bounds).map(|()| claimed)
    }

    /// Reads all of the body, and counts each piece in `place` as it arrives.
    pub(super) async fn read(
        &mut self,
        bounds: &Bounds,
        place: &mut RoomPlace,
    ) -> Result<Bytes, Refusal> {
        let within = bounds.body_timeout;
        let read = timeout(within, self.collect(bounds, place)).await;
        let body = read.map_err(|_| {
            let message = format!("the request's body did not arrive within {within:?}");
            Refusal::new(Cause::Timeout, message)
        })??;
        self.incoming = None;
        Ok(body)
    }

    async fn collect(&mut self, bounds: &Bounds, place: &mut RoomPlace) -> Result<Bytes, Refusal> {
        let (claimed, mut body) = (self.claimed(bounds)?, Vec::new());
        while let Some(incoming) = &mut self.incoming
            && let Some(frame) = incoming.frame().await
        {
            let broken =
                |error| Refusal::malformed(format!("the request's body cannot be read: {error}"));
            let piece = frame.map_err(broken)?.into_data().unwrap_or_default();
            self.bytes += piece.len();
            check_length(self.bytes, bounds)?;
            place.take_bytes(piece.len())?;
            if body.is_empty() && claimed > 0 && piece.len() == claimed {
                return Ok(piece);
            }
            // Pieces are copied, because a small one would keep the whole buffer into which it was read.
            if body.capacity() < self.bytes {
                let most = if claimed > 0 {
                    claimed
                } else {
                    bounds.body_max
                };
                let capacity = self.bytes.saturating_mul(4).min(most).max(self.bytes);
                body.reserve_exact(capacity - body.len());
            }
            body.extend_from_slice(&piece);
        }
        body.shrink_to_fit();
        Ok(body.into())
    }

    /// Throws away what is unread, if that is quick. False if the caller may still be sending.
    pub(super) async fn discard(self) -> bool {
        let is_short = self.rest().is_some_and(|it| it <= DISCARD_BYTES_MAX);
        let Some(mut incoming) = self.incoming else {
            return true;
        };
        let read = async {
            while incoming.frame().await.transpose()?.is_some() {}
            Ok::<(), hyper::Error>(())
        };
        is_short && !self.is_held_back && matches!(timeout(DISCARD_WITHIN, read).await, Ok(Ok(())))
    }
}

fn check_length(bytes: usize, bounds: &Bounds) -> Result<(), Refusal> {
    if bytes <= bounds.body_max {
        return Ok(());
    }
    let message = format!(
        "the request's body has more than {} bytes, the gateway's limits.body_max",
        bounds.body_max
    );
    Err(Refusal::new(Cause::TooLarge, message))
}
