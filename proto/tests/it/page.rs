//! Pages of the list of targets.

use crate::generate;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use std::collections::BTreeSet;
use weir_admission::{ShardId, TargetName};
use weir_proto::convert::page::Page;
use weir_proto::v1;

fn page(
    shards: &[BTreeSet<TargetName>],
    request: &v1::ListTargetsRequest,
) -> v1::ListTargetsResponse {
    let mut page = Page::read(request, "").unwrap();
    for (shard, names) in (0..).map(ShardId).zip(shards) {
        if page.wants(shard) {
            page.fill(shard, names.iter(), |name| {
                Some(v1::Target {
                    name: name.to_string(),
                    ..v1::Target::default()
                })
            });
        }
    }
    page.answer()
}

proptest! {
    #[test]
    fn pages_add_up_to_the_whole_list(
        shards in vec(btree_set(generate::target(), 0..6), 1..5),
        page_size in 1..8_u32,
    ) {
        let whole = page(&shards, &v1::ListTargetsRequest::default());
        prop_assert_eq!(whole.targets.len(), shards.iter().flatten().count());
        let mut sum = v1::ListTargetsResponse::default();
        for _ in 0..whole.targets.len().div_ceil(page_size as usize).max(1) {
            let page_token = sum.next_page_token;
            let next = page(&shards, &v1::ListTargetsRequest { page_size, page_token });
            prop_assert!(next.targets.len() <= page_size as usize);
            sum.targets.extend(next.targets);
            sum.shards.extend(next.shards);
            sum.next_page_token = next.next_page_token;
        }
        prop_assert_eq!(sum, whole);
    }
}

#[test]
fn a_made_up_token_is_refused() {
    for token in ["2", "openai/gpt-5", "-1/a"] {
        let request = v1::ListTargetsRequest {
            page_size: 1,
            page_token: token.into(),
        };
        let violations = Page::read(&request, "").unwrap_err();
        assert_eq!(violations.listed()[0].field, "page_token");
    }
}
