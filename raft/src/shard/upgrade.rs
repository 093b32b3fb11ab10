//! Switches a shard to the newest rules that the [`FeatureLevel`] allows.
//!
//! The switch is an entry of the log, so all replicas make it between the same two operations. With a catalog, its
//! level says that all members know the rules. Without one, the leader waits until every voter, not only a quorum, says
//! so. Until then the log gets nothing that a program with the older rules could not read.
//!
//! Answers are not remembered: a node that knew the rules a minute ago may have been rolled back. If that happens
//! between its answer and the entry, it cannot decode the entry and exits, so it never diverges.

use super::{Group, LeaderTerm};
use crate::{FeatureLevel, NodeId, ProposeError};
use futures::future::join_all;
use weir_admission::{Operation, Rules, State, SystemOperation};

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::group::upgrade";

/// Why a shard keeps its rules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    /// Not every voter says that it knows the newest rules.
    #[error("not every voter says that it knows the newest rules")]
    Voters {
        /// The voters that know only older rules.
        older: Vec<NodeId>,
        /// The voters that do not answer.
        silent: Vec<NodeId>,
    },
    /// The switch was not committed, or not in time.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl Group {
    /// The rules in force in this node's replica. They never go back.
    pub fn rules(&self) -> Rules {
        self.peek(State::rules)
    }

    /// Switches to the newest rules that the feature level allows, unless they are in force. A leader also tries this by itself.
    ///
    /// # Errors
    /// See [`UpgradeError`].
    pub async fn upgrade(&self) -> Result<(), UpgradeError> {
        let leader_term = self.leader_term().await?;
        let wanted = self.rules_wanted();
        if self.rules().includes(wanted) {
            return Ok(());
        }
        // Before the lock: a silent voter must not hold up the shard.
        self.ask_voters(wanted).await?;
        let _order = self.inner.order.lock().await;
        Ok(self.set_up(&leader_term, wanted).await?)
    }

    /// Tries to switch whenever this node leads, until the newest rules are in force.
    pub(crate) async fn upgrade_when_possible(&self) {
        let mut leadership = self.leadership();
        while !self
            .rules()
            .includes(self.inner.replica.host().levels.newest_rules())
        {
            if !self.rules().includes(self.rules_wanted()) {
                // Errors are normal: on followers, and while nodes are upgraded one by one.
                drop(self.upgrade().await);
            }
            let next_check = self.consensus().next_check();
            let changed = tokio::time::timeout_at(next_check, leadership.changed());
            if let Ok(Err(_stopped)) = changed.await {
                return;
            }
        }
    }

    /// Makes the shard ready for a batch, and returns the rules in force. Call it with the order lock held.
    pub(super) async fn prepare(&self, leader_term: &LeaderTerm) -> Result<Rules, ProposeError> {
        let (seeded, mut rules) = self.peek(|state| (state.is_seeded(), state.rules()));
        let wanted = self.rules_wanted();
        if seeded && rules.includes(wanted) {
            return Ok(rules);
        }
        // Only the first batch in a shard's life waits for other nodes' answers.
        let asks = !seeded || self.voters_to_ask().is_empty();
        if asks && self.ask_voters(wanted).await.is_ok() {
            rules = rules.max(wanted);
        }
        self.set_up(leader_term, rules).await?;
        Ok(rules)
    }

    /// The rules of the catalog's level. Without a catalog the second, unless this node holds them back.
    fn rules_wanted(&self) -> Rules {
        let (connections, config) = (self.consensus().connections(), self.consensus().config());
        let without = config.feature_level_max.min(FeatureLevel::REPLY_WINDOWS);
        let level = connections
            .catalog()
            .get()
            .map_or(without, |catalog| catalog.level);
        self.inner.replica.host().levels.rules(level)
    }

    /// Succeeds if all voters that have to be asked say now that they know these rules.
    async fn ask_voters(&self, rules: Rules) -> Result<(), UpgradeError> {
        let (connections, within) = (
            self.consensus().connections(),
            self.consensus().election_min(),
        );
        let voters = self.voters_to_ask();
        let ask = |voter: NodeId| async move {
            connections.to(voter).ok()?.newest_rules(within).await.ok()
        };
        let answers = join_all(voters.iter().copied().map(ask)).await;
        let (mut older, mut silent) = (Vec::new(), Vec::new());
        for (voter, answer) in voters.into_iter().zip(answers) {
            match answer {
                Some(number) if number >= rules.number() => {}
                Some(_) => older.push(voter),
                None => silent.push(voter),
            }
        }
        if older.is_empty() && silent.is_empty() {
            Ok(())
        } else {
            Err(UpgradeError::Voters { older, silent })
        }
    }

    /// The voters to ask which rules they know: none if there is a catalog, and otherwise all others in the applied
    /// membership. That membership is complete once an entry of the leader's term is applied.
    fn voters_to_ask(&self) -> Vec<NodeId> {
        if self.consensus().connections().catalog().get().is_some() {
            return Vec::new();
        }
        let own = self.consensus().node().0;
        let (_, membership) = self.inner.replica.position();
        membership
            .voter_ids()
            .filter(|voter| *voter != own)
            .map(NodeId)
            .collect()
    }

    /// Writes what the shard lacks of its random secret and these rules, and waits until that is applied. Call it
    /// with the order lock held.
    async fn set_up(&self, leader_term: &LeaderTerm, rules: Rules) -> Result<(), ProposeError> {
        let (seeded, in_force) = self.peek(|state| (state.is_seeded(), state.rules()));
        let seed = (!seeded).then(|| {
            Operation::System(SystemOperation::Seed(
                self.inner.replica.host().random.draw(),
            ))
        });
        let upgrade =
            (in_force < rules).then_some(Operation::System(SystemOperation::Upgrade(rules)));
        let batch: Vec<Operation> = seed.into_iter().chain(upgrade).collect();
        if batch.is_empty() {
            return Ok(());
        }
        match self.write(leader_term, batch).await?.await {
            Ok(committed) if seeded => {
                let (shard, index) = (self.shard().0, committed.index);
                tracing::info!(target: LOG, shard, index, %rules, "switched to newer rules");
                Ok(())
            }
            Ok(_) => Ok(()),
            // Whether or not this entry was committed, the caller's batch was not proposed.
            Err(ProposeError::Unknown) => Err(ProposeError::NoQuorum),
            Err(other) => Err(other),
        }
    }
}
