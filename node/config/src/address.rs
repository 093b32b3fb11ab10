//! The addresses in a configuration: those that others dial, and those that the node listens on.
//!
//! Earlier releases checked less. What they accepted must not keep a node from starting on its data, so there it only causes
//! a warning.

use super::founding::Purpose;
use super::{Member, rule};
use std::collections::BTreeMap;
use weir_proto::address::{Address, AddressError, bracketed, is_same};
use weir_raft::{Contents, NodeId};

/// The key, and the rule that it breaks.
type Broken = (String, String);

/// Checks the addresses of one node's configuration.
pub(super) struct Addresses<'a> {
    node: NodeId,
    contents: &'a Contents,
    warn: &'a mut dyn FnMut(String),
}

impl<'a> Addresses<'a> {
    pub(super) fn new(
        node: NodeId,
        contents: &'a Contents,
        warn: &'a mut dyn FnMut(String),
    ) -> Addresses<'a> {
        Addresses {
            node,
            contents,
            warn,
        }
    }

    /// The `listed` members and this node. It has the addresses that it `advertises`, and for the rest those of its entry.
    pub(super) fn members(
        &mut self,
        mut listed: BTreeMap<NodeId, Member>,
        advertises: Member,
        purpose: Purpose,
    ) -> Result<BTreeMap<NodeId, Member>, Broken> {
        let entry = listed.remove(&self.node).unwrap_or_default();
        for (id, member) in &mut listed {
            for (kind, address) in member.iter_mut() {
                let key = format!("cluster.member[id={id}].{kind}");
                // That node refuses such an address itself, unless it advertises another or has run with this one.
                if let Some(rule) = self.check_listed(&key, address, self.has_run())? {
                    (self.warn)(format!("{key}: {rule}"));
                }
            }
        }
        listed.insert(self.node, self.own(advertises, &entry, purpose)?);
        Ok(listed)
    }

    /// Checks `cluster.join`.
    pub(super) fn check_seeds(&mut self, seeds: &mut [String]) -> Result<(), Broken> {
        seeds
            .iter_mut()
            .try_for_each(|seed| self.check_one_host("cluster.join", seed, self.has_run()))
    }

    /// Where the node listens: as `set` under `[listen]`, and for the rest at its `own` addresses.
    pub(super) fn listen(&mut self, mut set: Member, own: Member) -> Result<Member, Broken> {
        for ((kind, address), (_, own)) in set.iter_mut().into_iter().zip(own.iter()) {
            if address.is_empty() {
                own.clone_into(address);
                continue;
            }
            match Address::parse(address) {
                // Nobody dials it, and binding tells whether the system understands the host.
                Ok(_)
                | Err(AddressError::AnyPort | AddressError::Brackets | AddressError::Host) => {}
                Err(error) => return Err((format!("listen.{kind}"), malformed(address, error))),
            }
        }
        Ok(set)
    }

    fn own(&mut self, mut own: Member, entry: &Member, purpose: Purpose) -> Result<Member, Broken> {
        let mut keys = Vec::new();
        for ((kind, address), (_, listed)) in own.iter_mut().into_iter().zip(entry.iter()) {
            let mut key = format!("node.{kind}");
            if address.is_empty() {
                let missing = || format!("must be set, as by --{kind}-address HOST:PORT");
                rule(!listed.is_empty(), &key, missing)?;
                key = format!("cluster.member[id={}].{kind}", self.node);
                listed.clone_into(address);
                let is_old = self.was_advertised(address);
                match (self.check_listed(&key, address, is_old)?, purpose) {
                    (None, _) => {}
                    (Some(rule), Purpose::Serve) => self.refuse_unless(is_old, &key, rule)?,
                    // The cluster of the backup may have run with this file.
                    (Some(rule), Purpose::Restore) => (self.warn)(format!("{key}: {rule}")),
                }
            } else {
                let is_old = self.was_advertised(address);
                self.check_one_host(&key, address, is_old)?;
            }
            keys.push((key, address.clone()));
        }
        for (index, (key, address)) in keys.iter().enumerate() {
            if let Some((other, _)) = keys
                .iter()
                .skip(index + 1)
                .find(|(_, it)| is_same(it, address))
            {
                let rule = format!(
                    "{address:?} is used twice, also as {other}; each needs a port of its own"
                );
                return Err((key.clone(), rule));
            }
        }
        Ok(own)
    }

    /// Like [`Addresses::check`], for an entry of `cluster.member`. Nothing in the cluster dials an admin address.
    fn check_listed(
        &mut self,
        key: &str,
        address: &mut String,
        is_old: bool,
    ) -> Result<Option<String>, Broken> {
        let rule = self.check(key, address, is_old)?;
        Ok(rule.filter(|_| !key.ends_with("admin")))
    }

    fn check_one_host(
        &mut self,
        key: &str,
        address: &mut String,
        is_old: bool,
    ) -> Result<(), Broken> {
        let rule = self.check(key, address, is_old)?;
        rule.map_or(Ok(()), |rule| self.refuse_unless(is_old, key, rule))
    }

    /// Checks the form of an address that is to be dialled, and returns the rule that it breaks if no other machine can do
    /// that. If it `is_old`, missing brackets are added.
    fn check(
        &mut self,
        key: &str,
        address: &mut String,
        is_old: bool,
    ) -> Result<Option<String>, Broken> {
        match Address::parse(address) {
            Ok(parsed) => Ok(parsed.why_undialable().map(|why| {
                format!("must name one host and port that others can dial, is {address:?}; {why}")
            })),
            Err(AddressError::AnyPort) => Err((
                key.to_owned(),
                format!("must name the port, is {address:?}"),
            )),
            Err(error) => {
                let was_accepted = matches!(error, AddressError::Brackets | AddressError::Host);
                self.refuse_unless(is_old && was_accepted, key, malformed(address, error))?;
                *address = bracketed(address).into_owned();
                Ok(None)
            }
        }
    }

    fn refuse_unless(&mut self, is_old: bool, key: &str, rule: String) -> Result<(), Broken> {
        if !is_old {
            return Err((key.to_owned(), rule));
        }
        (self.warn)(format!(
            "{key}: {rule}; the node starts, since its data directory is in use already, but correct it"
        ));
        Ok(())
    }

    /// True if a node has started on the data directory.
    fn has_run(&self) -> bool {
        !matches!(self.contents, Contents::Empty)
    }

    /// True if this node has run with the address, as far as its directory tells.
    fn was_advertised(&self, address: &str) -> bool {
        let Some(catalog) = self.contents.catalog() else {
            return self.has_run();
        };
        catalog.members.get(&self.node).is_some_and(|member| {
            let stored = &member.profile;
            let stored = [&stored.client, &stored.peer, &stored.admin];
            stored.iter().any(|it| bracketed(it) == bracketed(address))
        })
    }
}

fn malformed(address: &str, error: AddressError) -> String {
    format!("must be host:port, is {address:?}: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_raft::catalog::{self, Catalog, ClusterId, Profile};

    /// The client address that node 1 goes on with, and the number of warnings.
    fn advertise(client: &str, contents: &Contents) -> Result<(String, usize), String> {
        let own = Member {
            client: client.to_owned(),
            peer: "a:2".to_owned(),
            admin: "a:3".to_owned(),
        };
        let mut warnings = 0;
        let members = Addresses::new(NodeId(1), contents, &mut |_| warnings += 1).members(
            BTreeMap::new(),
            own,
            Purpose::Serve,
        );
        let client = members.map_err(|(key, _)| key)?[&NodeId(1)].client.clone();
        Ok((client, warnings))
    }

    fn stored(client: &str) -> Contents {
        let profile = Profile {
            client: client.to_owned(),
            ..Profile::at("a:2")
        };
        let members = [(NodeId(1), catalog::Member::founder(profile, None))].into();
        Contents::Catalog(Box::new(Catalog::new(
            ClusterId(1),
            "weir".into(),
            members,
            1,
        )))
    }

    #[test]
    fn a_wrong_address_is_refused_unless_the_node_has_run_with_it() {
        for (client, contents, expected) in [
            ("a:1", Contents::Empty, Some(("a:1", 0))),
            ("::1:1", Contents::Empty, None),
            ("::1:1", stored("a:1"), None),
            ("::1:1", stored("::1:1"), Some(("[::1]:1", 1))),
            ("::1:1", stored("[::1]:1"), Some(("[::1]:1", 1))),
            ("::1:1", Contents::NoCatalog, Some(("[::1]:1", 1))),
            ("10.0.1:1", stored("10.0.1:1"), Some(("10.0.1:1", 1))),
            ("0:1", stored("0:1"), Some(("0:1", 1))),
            ("0.0.0.0:1", stored("a:1"), None),
            ("a", Contents::NoCatalog, None),
        ] {
            let expected = expected.map(|(client, warnings)| (client.to_owned(), warnings));
            let expected = expected.ok_or("node.client".to_owned());
            assert_eq!(
                advertise(client, &contents),
                expected,
                "{client} {contents:?}"
            );
        }
    }

    /// The warnings of node 1 if the entry of this node has the address, or the key that it refuses.
    fn list(
        (node, kind, address): (u64, &str, &str),
        contents: &Contents,
        purpose: Purpose,
    ) -> Result<usize, String> {
        let member = |id: u64| {
            let mut member = Member::default();
            for (port, (name, text)) in member.iter_mut().into_iter().enumerate() {
                let is_given = (id, name) == (node, kind);
                *text = if is_given {
                    address.to_owned()
                } else {
                    format!("n{id}:{}", port + 10)
                };
            }
            (NodeId(id), member)
        };
        let mut warnings = 0;
        Addresses::new(NodeId(1), contents, &mut |_| warnings += 1)
            .members([1, 2].map(member).into(), Member::default(), purpose)
            .map_err(|(key, _)| key)?;
        Ok(warnings)
    }

    #[test]
    fn an_own_entry_that_nobody_can_dial_is_refused_unless_the_cluster_may_have_run_with_it() {
        use Purpose::{Restore, Serve};
        for address in [
            "0.0.0.0:1",
            "0:1",
            "[::]:1",
            "[::ffff:0.0.0.0]:1",
            "[fe80::1]:1",
        ] {
            for kind in ["client", "peer"] {
                let refused = Err(format!("cluster.member[id=1].{kind}"));
                for (node, contents, purpose, expected) in [
                    (1, Contents::Empty, Serve, refused.clone()),
                    (1, stored("a:1"), Serve, refused),
                    (1, stored(address), Serve, Ok(1)),
                    (1, Contents::NoCatalog, Serve, Ok(1)),
                    (1, Contents::Empty, Restore, Ok(1)),
                    (2, Contents::Empty, Serve, Ok(1)),
                ] {
                    let found = list((node, kind, address), &contents, purpose);
                    assert_eq!(found, expected, "{node} {kind} {address} {contents:?}");
                }
            }
            assert_eq!(list((1, "admin", address), &Contents::Empty, Serve), Ok(0));
        }
    }
}
