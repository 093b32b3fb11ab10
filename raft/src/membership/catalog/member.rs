//! The members of a cluster, and how they come and go.

use super::Catalog;
use crate::limits::{MEMBERS_MAX, PROFILE_TEXT_BYTES};
use crate::{DirectoryId, NodeId};
use serde::{Deserialize, Serialize};
use weir_proto::address::{Address, is_same};

/// What a node says about itself when it starts. All of it may change from one start to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The address at which clients reach the node, as `host:port`.
    pub client: String,
    /// The address at which other nodes reach the node.
    pub peer: String,
    /// The address of the node's metrics and health probes.
    pub admin: String,
    /// The node's failure domain; empty if it names none.
    pub zone: String,
    /// The node's region; empty if it names none.
    pub region: String,
    /// True for an edge node, which carries no replica.
    pub edge: bool,
}

impl Profile {
    /// A node of which only the peer address is known.
    pub fn at(peer: impl Into<String>) -> Profile {
        Profile {
            peer: peer.into(),
            ..Profile::default()
        }
    }

    pub(crate) fn check(&self) -> Result<(), MemberError> {
        let texts = [
            ("client address", &self.client),
            ("peer address", &self.peer),
            ("admin address", &self.admin),
            ("zone", &self.zone),
            ("region", &self.region),
        ];
        let is_bad =
            |text: &str| text.len() > PROFILE_TEXT_BYTES || text.contains(char::is_control);
        let bad = texts.into_iter().find(|(_, text)| is_bad(text));
        bad.map_or(Ok(()), |(field, _)| Err(MemberError::Text(field)))
    }

    /// Refuses a new member that could not be dialled; its own program may be older, and check less. Profiles that are in a
    /// catalog already are never held to this.
    pub(crate) fn check_dialable(&self) -> Result<(), String> {
        let named = [("client", &self.client), ("peer", &self.peer)];
        // A node may serve no clients.
        let named = named
            .into_iter()
            .filter(|(kind, text)| *kind == "peer" || !text.is_empty());
        for (kind, text) in named {
            let why = match Address::parse(text) {
                Ok(address) => match address.why_undialable() {
                    Some(why) => why.to_owned(),
                    None => continue,
                },
                Err(error) => error.to_string(),
            };
            return Err(format!(
                "others cannot dial the {kind} address {text:?}: {why}; set it with --{kind}-address HOST:PORT"
            ));
        }
        Ok(())
    }
}

/// A node in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's addresses, zone and region; empty while it is only invited.
    pub profile: Profile,
    /// Whether the member is invited, active or leaving.
    pub state: MemberState,
    /// The only data directory with which it is accepted; `None` until it has been seen.
    pub directory: Option<DirectoryId>,
    /// True if the node has been a member since the founding.
    pub founder: bool,
}

/// Whether a member comes, stays or goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// A node with this id and an empty directory may join.
    Invited {
        /// The member whose replicas the invited node takes over, and which then leaves.
        replaces: Option<NodeId>,
    },
    /// The member takes part in the cluster.
    Active,
    /// The member's replicas move away, and then it is removed.
    Leaving {
        /// True if the member's id is invited again after the removal.
        returns: bool,
    },
}

impl Member {
    /// A founder of the cluster.
    pub fn founder(profile: Profile, directory: Option<DirectoryId>) -> Member {
        Member {
            profile,
            state: MemberState::Active,
            directory,
            founder: true,
        }
    }

    pub(crate) fn invited(replaces: Option<NodeId>) -> Member {
        Member {
            profile: Profile::default(),
            state: MemberState::Invited { replaces },
            directory: None,
            founder: false,
        }
    }

    /// True unless the member is only invited.
    pub fn has_joined(&self) -> bool {
        !matches!(self.state, MemberState::Invited { .. })
    }

    /// True if replicas may be placed on this member.
    pub fn takes_replicas(&self) -> bool {
        self.state == MemberState::Active && !self.profile.edge
    }
}

/// Why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// The id is 0.
    #[error("node ids start at 1; choose another with --node-id")]
    ZeroId,
    /// This field of a profile is invalid.
    #[error("the {0} must have at most {PROFILE_TEXT_BYTES} bytes, and no control character")]
    Text(&'static str),
    /// There is no room for another member.
    #[error(
        "a cluster has at most {MEMBERS_MAX} members, invited ones included; make room with `weir ctl member remove`"
    )]
    Full,
    /// No such member has joined.
    #[error("node {0} is not a member; `weir ctl member list` shows the members")]
    Unknown(NodeId),
    /// The id belongs to another data directory.
    #[error(
        "node {0} is a member with another data directory; choose another id, or if that directory is lost, run \
         `weir ctl member replace {0}`"
    )]
    Taken(NodeId),
    /// The id is free once its replicas have moved away.
    #[error("node {0} is still leaving; `weir ctl placement` shows what has yet to move")]
    Leaving(NodeId),
    /// The cluster lets only invited nodes join.
    #[error("node {0} is not invited; run `weir ctl member add {0}`")]
    NotInvited(NodeId),
    /// Another member has one of the node's addresses.
    #[error("node {0} already has the address {1}")]
    AddressTaken(NodeId, String),
    /// The replicas would have nowhere to go.
    #[error(
        "node {0} is the last one that takes replicas; first start another with --join, or if its data is lost, use \
         `weir restore`"
    )]
    Last(NodeId),
}

impl Catalog {
    /// Lets a node join. Changes nothing if it is invited or active already, and takes back a removal that is not complete.
    ///
    /// # Errors
    /// `ZeroId` or `Full`.
    pub fn invite(&mut self, node: NodeId) -> Result<(), MemberError> {
        if node.0 == 0 {
            return Err(MemberError::ZeroId);
        }
        if self.members.len() >= MEMBERS_MAX && !self.members.contains_key(&node) {
            return Err(MemberError::Full);
        }
        let member = self.members.entry(node).or_insert(Member::invited(None));
        if member.state == (MemberState::Leaving { returns: false }) {
            member.state = MemberState::Active;
        }
        Ok(())
    }

    /// Withdraws an invitation, or makes a member leave. Whether the others have a quorum is for the caller to check;
    /// without one the member stays in [`MemberState::Leaving`].
    ///
    /// # Errors
    /// `Unknown` or `Last`.
    pub fn remove(&mut self, node: NodeId) -> Result<(), MemberError> {
        if self
            .members
            .get(&node)
            .is_some_and(|member| !member.has_joined())
        {
            self.members.remove(&node);
            return Ok(());
        }
        self.leave(node, false)
    }

    /// Gives the replicas of `old` to `new`, which is invited if it is no member; `old` stays until then. If both are the
    /// same, the member first leaves, and its id is then invited with an empty directory.
    ///
    /// # Errors
    /// `Unknown`, `Last`, `Leaving`, `ZeroId` or `Full`.
    pub fn replace(&mut self, old: NodeId, new: NodeId) -> Result<(), MemberError> {
        let has_joined = self
            .members
            .get(&old)
            .ok_or(MemberError::Unknown(old))?
            .has_joined();
        match (old == new, has_joined) {
            (true, true) => return self.leave(old, true),
            (true, false) => return Ok(()),
            (false, false) => return Err(MemberError::Unknown(old)),
            (false, true) => {}
        }
        match self.members.get(&new).map(|member| member.state) {
            Some(MemberState::Active) => self.succeed(old, new),
            Some(MemberState::Leaving { .. }) => Err(MemberError::Leaving(new)),
            Some(MemberState::Invited { .. }) | None => {
                self.invite(new)?;
                self.members.insert(new, Member::invited(Some(old)));
                Ok(())
            }
        }
    }

    /// Makes a node with an empty directory a member. Changes nothing if it has joined with this directory.
    pub(crate) fn join(
        &mut self,
        node: NodeId,
        directory: DirectoryId,
        profile: &Profile,
    ) -> Result<(), MemberError> {
        profile.check()?;
        let replaces = match self
            .members
            .get(&node)
            .map(|member| (member.state, member.directory))
        {
            Some((_, Some(known))) if known == directory => return Ok(()),
            Some((MemberState::Active, _)) => return Err(MemberError::Taken(node)),
            Some((MemberState::Leaving { .. }, _)) => return Err(MemberError::Leaving(node)),
            Some((MemberState::Invited { replaces }, _)) => replaces,
            None if self.settings.invitation_only => return Err(MemberError::NotInvited(node)),
            None => None,
        };
        // A successor may stand where the lost node stood.
        self.check_addresses(profile, replaces)?;
        self.invite(node)?;
        let member = Member {
            profile: profile.clone(),
            state: MemberState::Active,
            directory: Some(directory),
            founder: false,
        };
        self.members.insert(node, member);
        replaces.map_or(Ok(()), |old| self.succeed(old, node))
    }

    /// Refuses a profile that shares an address with an active member other than `except`.
    pub(crate) fn check_addresses(
        &self,
        own: &Profile,
        except: Option<NodeId>,
    ) -> Result<(), MemberError> {
        let others = self.joined().filter(|(other, member)| {
            Some(*other) != except && member.state == MemberState::Active
        });
        for (other, Member { profile, .. }) in others {
            for own in [&own.peer, &own.client] {
                if !own.is_empty() && (is_same(own, &profile.peer) || is_same(own, &profile.client))
                {
                    return Err(MemberError::AddressTaken(other, own.clone()));
                }
            }
        }
        Ok(())
    }

    /// Removes a member whose replicas have all moved away.
    pub(crate) fn forget(&mut self, node: NodeId) {
        let state = self.members.remove(&node).map(|member| member.state);
        if state == Some(MemberState::Leaving { returns: true }) {
            self.members.insert(node, Member::invited(None));
        }
        // The id may be another node's by the time a successor joins.
        for member in self.members.values_mut() {
            if member.state
                == (MemberState::Invited {
                    replaces: Some(node),
                })
            {
                *member = Member::invited(None);
            }
        }
    }

    fn succeed(&mut self, old: NodeId, new: NodeId) -> Result<(), MemberError> {
        self.leave(old, false)?;
        for (_, placement) in self.placements_mut() {
            if placement.wanted.remove(&old) {
                placement.wanted.insert(new);
            }
            if placement.leader == Some(old) {
                placement.leader = Some(new);
            }
        }
        Ok(())
    }

    fn leave(&mut self, node: NodeId, returns: bool) -> Result<(), MemberError> {
        let is_last = !self
            .joined()
            .any(|(other, member)| other != node && member.takes_replicas());
        let member = self
            .members
            .get_mut(&node)
            .ok_or(MemberError::Unknown(node))?;
        if is_last {
            return Err(MemberError::Last(node));
        }
        member.state = MemberState::Leaving { returns };
        Ok(())
    }
}

impl std::fmt::Display for Profile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "client {}, peer {}, admin {}",
            self.client, self.peer, self.admin
        )?;
        for (name, place) in [("zone", &self.zone), ("region", &self.region)] {
            if !place.is_empty() {
                write!(f, ", {name} {place}")?;
            }
        }
        f.write_str(if self.edge { ", edge" } else { "" })
    }
}
