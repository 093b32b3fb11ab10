//! Raises the feature level of a running cluster.
//!
//! The node that takes the request asks every member by gossip which level it allows, and writes the highest that all of
//! them allow into the catalog. Shards follow by themselves: each leader [switches](crate::Group::upgrade) to the rules
//! of the level once its copy of the catalog has it. A cluster below level 3 has no catalog, so there the raise creates
//! the first.
//!
//! No node may take part at a level that its program does not know. Three checks see to that:
//!
//! - The members are checked against the very version of the catalog that the raise replaces, and a join checks the level
//!   in the same way. If they race, compare-and-set makes one of them run again, and that one is refused.
//! - A member that was rolled back after it answered, or was thought lost, [stops](super::local_member) when the new
//!   catalog reaches it. Until then it applies only entries that it can decode, so it does not diverge. The first
//!   programs with a catalog do not check its level, and stop only at an entry that they cannot decode.
//! - A directory whose catalog has the new level does not start under the older program.

use crate::limits::CONTACT_WITHIN;
use crate::membership::catalog::{
    Audit, Catalog, CatalogError, ClusterId, Member, MemberError, MemberState,
};
use crate::membership::context::MemberContext;
use crate::{FeatureLevel, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;

/// An operator's request to raise the feature level to the highest that every member allows.
#[derive(Clone, Debug, Default)]
pub struct Raise {
    /// The principal that makes the request, for the audit trail.
    pub who: String,
    /// Members that are lost for good. They are not asked, and are removed if the level is raised.
    pub lost: BTreeSet<NodeId>,
    /// See [`Catalog::verbatim_targets`]. Used only if the cluster has no catalog yet.
    pub verbatim_targets: BTreeSet<String>,
}

/// The result of a [`Raise`] that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RaiseOutcome {
    /// The cluster's level now.
    pub level: FeatureLevel,
    /// True if this request raised the level. Otherwise nothing was written, and no member was removed.
    pub was_raised: bool,
}

impl RaiseOutcome {
    fn raised(level: FeatureLevel) -> RaiseOutcome {
        RaiseOutcome {
            level,
            was_raised: true,
        }
    }

    fn unchanged(level: FeatureLevel) -> RaiseOutcome {
        RaiseOutcome {
            level,
            was_raised: false,
        }
    }
}

/// Why the feature level was not raised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaiseError {
    /// Not every member says that it allows the next level, so nothing was changed.
    #[error("not every member says that it allows feature level {level}")]
    Members {
        /// The next level that the cluster could be raised to.
        level: FeatureLevel,
        /// The members that run an older program, or are configured to stay below that level.
        older: Vec<NodeId>,
        /// The members that do not answer.
        silent: Vec<NodeId>,
    },
    /// A lost member cannot be removed. Nothing happened.
    #[error(transparent)]
    Lost(#[from] MemberError),
    /// The catalog was not written, or not in time.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

impl Raise {
    /// See [`Groups::raise_level`](crate::Groups::raise_level).
    pub(crate) async fn perform(self, context: &MemberContext) -> Result<RaiseOutcome, RaiseError> {
        match context.catalog.get() {
            // A level never goes back, so this needs neither a quorum nor every member.
            Some(catalog) if catalog.level >= newest_known(context) => {
                return Ok(RaiseOutcome::unchanged(catalog.level));
            }
            None if !context.catalog.is_behind() => {
                if let Some(level) = self.create_catalog(context).await? {
                    return Ok(RaiseOutcome::raised(level));
                }
            }
            Some(_) | None => {}
        }
        self.update_catalog(context).await
    }

    /// Raises a cluster that has a catalog.
    async fn update_catalog(&self, context: &MemberContext) -> Result<RaiseOutcome, RaiseError> {
        let asked = context.catalog.read().await?;
        let survey = Survey::take(context, &asked).await;
        let mut was_raised = false;
        let updated = context.catalog.update(|catalog| {
            let before = catalog.level;
            // Another request may have come first.
            was_raised = before < newest_known(context);
            if !was_raised {
                return Ok(None);
            }
            self.remove_lost(catalog)?;
            catalog.level = survey.common_level(catalog, &self.lost, before.next())?;
            let before = format!("feature level {before}");
            Ok::<_, RaiseError>(Some(self.audit(before, catalog.level)))
        });
        let level = updated.await??.level;
        Ok(RaiseOutcome { level, was_raised })
    }

    /// Gives an older cluster its first catalog, and returns the level of that; `None` if another request came first.
    async fn create_catalog(
        &self,
        context: &MemberContext,
    ) -> Result<Option<FeatureLevel>, RaiseError> {
        let lineage = &context.connections.me().lineage;
        let id = u128::from_str_radix(lineage, 16).unwrap_or_default();
        let mut first = context.first_catalog(ClusterId(id));
        first.verbatim_targets.clone_from(&self.verbatim_targets);
        self.remove_lost(&mut first)?;
        let survey = Survey::take(context, &first).await;
        let level = survey.common_level(&first, &self.lost, FeatureLevel::CATALOG)?;
        first.level = level;
        let remaining = first.joined().filter(|(node, _)| !self.lost.contains(node));
        if !context.is_quorum_of_founders(remaining.count())
            || !context.connections.peer_view().is_founded()
        {
            return Err(CatalogError::NoQuorum.into());
        }
        context.initialize(context.catalog.consensus()).await;
        let before = format!("feature level below {}", FeatureLevel::CATALOG);
        let created = context.catalog.create(first, self.audit(before, level));
        Ok(created.await?.then_some(level))
    }

    fn remove_lost(&self, catalog: &mut Catalog) -> Result<(), MemberError> {
        for &node in &self.lost {
            // A member that is being replaced keeps its invitation to return.
            let state = catalog.members.get(&node).map(|member| member.state);
            if !matches!(state, Some(MemberState::Leaving { .. })) {
                catalog.remove(node)?;
            }
        }
        Ok(())
    }

    fn audit(&self, before: String, level: FeatureLevel) -> Audit {
        Audit {
            who: self.who.clone(),
            what: "upgrade".to_owned(),
            before,
            after: format!("feature level {level}"),
        }
    }
}

/// The highest level that this program knows or an answering peer allows. Below it, a raise has something to do or to refuse.
fn newest_known(context: &MemberContext) -> FeatureLevel {
    let peers = context.connections.peer_view().peers();
    let allowed = peers.values().map(|peer| peer.level_max);
    allowed.fold(context.host.levels.newest(), FeatureLevel::max)
}

/// Which level each member allowed a moment ago.
struct Survey<'a> {
    own: NodeId,
    /// The catalog from before the question.
    asked: &'a Catalog,
    /// The highest level that this node allows, and that of each peer that answered.
    allowed: BTreeMap<NodeId, FeatureLevel>,
}

impl<'a> Survey<'a> {
    /// Asks all peers now: one that allowed a level a minute ago may have been rolled back.
    async fn take(context: &MemberContext, asked: &'a Catalog) -> Survey<'a> {
        context.gossip.exchange_with_all(CONTACT_WITHIN).await;
        let (own, peers) = (context.config.node, context.connections.peer_view().peers());
        let allowed = peers.into_iter().map(|(node, peer)| (node, peer.level_max));
        let allowed = allowed.chain([(own, context.config.feature_level_max)]);
        Survey {
            own,
            asked,
            allowed: allowed.into_tree(),
        }
    }

    /// The highest level that all members of `catalog` allow, if that is `at_least` this one. Of the `lost` only this node
    /// counts, since it is the one that writes the level.
    fn common_level(
        &self,
        catalog: &Catalog,
        lost: &BTreeSet<NodeId>,
        at_least: FeatureLevel,
    ) -> Result<FeatureLevel, RaiseError> {
        let (mut levels, mut older, mut silent) = (Vec::new(), Vec::new(), Vec::new());
        let counts = |(node, _): &(NodeId, &Member)| *node == self.own || !lost.contains(node);
        for (node, member) in catalog.joined().filter(counts) {
            match self.answer_of(node, member) {
                Some(level) if level >= at_least => levels.push(level),
                Some(_) => older.push(node),
                None => silent.push(node),
            }
        }
        match levels.into_iter().min() {
            Some(level) if older.is_empty() && silent.is_empty() => Ok(level),
            Some(_) | None => Err(RaiseError::Members {
                level: at_least,
                older,
                silent,
            }),
        }
    }

    /// The level that a member has said it allows. It is `None` also for a member that joined after the question: an
    /// answer under its id may be that of its predecessor.
    fn answer_of(&self, node: NodeId, member: &Member) -> Option<FeatureLevel> {
        let asked = self.asked.members.get(&node)?;
        let is_same = asked.has_joined()
            && (asked.directory.is_none() || asked.directory == member.directory);
        self.allowed.get(&node).copied().filter(|_| is_same)
    }
}
