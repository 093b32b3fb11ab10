//! What the customers share: their target, and the way in which they send changes.

use super::{LAST_STEP, Sales, TARGET, policy};
use crate::mix::Mix;
use crate::sim::{RETRY_MS, Service};
use crate::workload::record::{micros, now_us};
use futures::future::join;
use serde_json::Value;
use std::ops::Range;
use std::rc::Rc;
use tokio::task::spawn_local;
use weir_proto::v1;

/// The pause before the last copy of a change. Other changes of the same accounts come in between.
const LATE_COPY_MS: Range<u64> = 500..6_000;

pub(super) type Shop = Service<Sales>;

impl Shop {
    /// Returns when the policy is in force. All its versions sell the same, so a late copy of the request does no harm.
    pub(super) async fn put_policy(&self, mix: Mix, raise: u64) {
        let request = v1::PutTargetRequest {
            target: TARGET.into(),
            policy: Some(policy(mix, raise)),
            ..v1::PutTargetRequest::default()
        };
        self.put(request).await;
    }

    /// Puts another version every few seconds, as long as customers take steps.
    pub(super) async fn keep_changing_policy(&self, mix: Mix) {
        while now_us() < micros(LAST_STEP) {
            self.pause_ms(2_000..7_000).await;
            self.put_policy(mix, self.draw(1..1_000)).await;
        }
    }

    /// Sends a change to two nodes at once until one acknowledges it. A further copy follows in the background.
    pub(super) async fn change(self: &Rc<Self>, path: &'static str, body: Value) {
        loop {
            let node = self.any_node();
            let (first, second) = join(
                self.send_to(node, path, Some(&body)),
                self.send_to(node + 1, path, Some(&body)),
            )
            .await;
            let answers = Vec::from_iter(first.into_iter().chain(second).filter(|it| it.0 == 200));
            for (_, answer) in &answers {
                self.note(&body, answer);
            }
            if !answers.is_empty() {
                break;
            }
            self.pause_ms(RETRY_MS).await;
        }
        let shop = self.clone();
        spawn_local(async move {
            shop.pause_ms(LATE_COPY_MS).await;
            let answer = shop.deliver(path, Some(&body)).await;
            shop.note(&body, &answer);
        });
    }

    fn note(&self, request: &Value, answer: &Value) {
        if let Some(id) = request["id"].as_str() {
            let is_applied = answer["status"] == "applied";
            *self.record().applied.entry(id.into()).or_default() += u32::from(is_applied);
        }
    }
}
