//! Many long polls wait on one node and are served fairly. The node's own tests measure their memory, with the
//! allocator that is shipped.

use crate::rig::{exclusive, program};
use weir_chaos::load::long_polls::{LongPolls, WAVE};

const POLLS: usize = 2_000;

#[tokio::test]
async fn a_follower_holds_thousands_and_serves_them_fairly() {
    let _alone = exclusive().await;
    let mut polls = LongPolls::start(program(), false).await.unwrap();
    polls.arrive(POLLS).await.unwrap();
    let served = polls.serve(200, 100).await.unwrap();
    assert!(served.fairness > 0.95, "{served:?}");
    assert!(served.displaced_max < WAVE, "{served:?}");
}
