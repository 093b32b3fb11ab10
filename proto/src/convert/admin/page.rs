//! Pages of the list of targets.
//!
//! Targets are listed by shard, then by name. A token is the position of the first target that did not fit, as
//! `SHARD/NAME`. So the node remembers nothing between pages, and targets that come and go shift no others.

use crate::convert::Violations;
use crate::convert::fields::Fields;
use crate::limits::{PAGE_BYTES_MAX, PAGE_TARGETS_MAX, UNPAGED_BYTES_MAX};
use crate::v1;
use prost::Message;
use weir_admission::{ShardId, TargetName};

/// A page that is being filled.
#[derive(Debug)]
pub struct Page {
    /// Shard and name at which it begins.
    from: (u32, String),
    targets_left: usize,
    bytes_left: usize,
    response: v1::ListTargetsResponse,
}

impl Page {
    /// The empty page for a request. If that sets neither size nor token, the page is as large as a client with this
    /// `user_agent` can be expected to accept. One that knows no pages would take the first for the whole list.
    ///
    /// # Errors
    /// The token is not one of a response.
    pub fn read(request: &v1::ListTargetsRequest, user_agent: &str) -> Result<Page, Violations> {
        let mut fields = Fields::new();
        let from = position(&request.page_token);
        if from.is_none() {
            let rule = "must be empty or the next_page_token of a response";
            fields.refuse("page_token", rule);
        }
        let unpaged = request.page_token.is_empty();
        let (targets_left, bytes_left) = match request.page_size {
            // The first Rust client and its `ctl` know no pages, but accept large messages.
            0 if unpaged && user_agent.starts_with("tonic/") => (usize::MAX, usize::MAX),
            0 if unpaged => (usize::MAX, UNPAGED_BYTES_MAX),
            size @ 1..=PAGE_TARGETS_MAX => (size as usize, PAGE_BYTES_MAX),
            _ => (PAGE_TARGETS_MAX as usize, PAGE_BYTES_MAX),
        };
        Ok(Page {
            from: fields.finish(from)?,
            targets_left,
            bytes_left,
            response: v1::ListTargetsResponse::default(),
        })
    }

    /// True unless the page is full, or earlier ones have passed this shard.
    pub fn wants(&self, shard: ShardId) -> bool {
        shard.0 >= self.from.0 && self.response.next_page_token.is_empty()
    }

    /// Adds as many targets of a shard that it [wants](Page::wants) as fit. Shards and `names` must come in order.
    pub fn fill<'a>(
        &mut self,
        ShardId(shard): ShardId,
        names: impl Iterator<Item = &'a TargetName>,
        read: impl Fn(&TargetName) -> Option<v1::Target>,
    ) {
        let from = (self.from.0, self.from.1.as_str());
        let rest = names.skip_while(|name| (shard, name.as_str()) < from);
        for target in rest.filter_map(read) {
            let length = target.encoded_len();
            // With its tag and its length.
            let bytes = length
                .saturating_add(1)
                .saturating_add(prost::length_delimiter_len(length));
            let fits = self.targets_left > 0 && bytes <= self.bytes_left;
            if !fits && !self.response.targets.is_empty() {
                self.response.next_page_token = format!("{shard}/{}", target.name);
                return;
            }
            self.targets_left = self.targets_left.saturating_sub(1);
            self.bytes_left = self.bytes_left.saturating_sub(bytes);
            self.response.targets.push(target);
        }
        self.response.shards.push(shard);
    }

    /// The response.
    pub fn answer(self) -> v1::ListTargetsResponse {
        self.response
    }
}

fn position(token: &str) -> Option<(u32, String)> {
    if token.is_empty() {
        return Some((0, String::new()));
    }
    let (shard, name) = token.split_once('/')?;
    Some((shard.parse().ok()?, name.to_owned()))
}
