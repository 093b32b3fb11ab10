//! The names and the lifetime of a new certificate: what the flags say, or else the certificate that it replaces.

use super::{AUTHORITY_DAYS, CertsArgs, DAY, DEFAULT_DAYS};
use rcgen::SanType;
use std::path::Path;
use weir_tls::{AltName, Holder, Issued, node_name};

/// What a certificate gets besides its holder's name.
pub(super) struct Terms {
    pub(super) names: Vec<SanType>,
    pub(super) days: u32,
    pub(super) replaces: Option<Issued>,
    /// Notes for the operator on what is kept and what is dropped.
    pub(super) notes: Vec<String>,
}

impl Terms {
    /// The terms of the certificate that will be written to `path`.
    pub(super) fn new(path: &Path, holder: &Holder, args: &CertsArgs) -> Terms {
        let mut notes = Vec::new();
        let replaces = earlier(path, holder).unwrap_or_else(|why| {
            notes.push(format!(
                "nothing is kept of the earlier file, such as host names: {why}"
            ));
            None
        });
        let (own, hosts) = match holder {
            Holder::Node(node) => (Some(AltName::Host(node_name(*node))), &args.host[..]),
            Holder::Client(_) => (None, &[][..]),
        };
        let given: Vec<_> = hosts.iter().cloned().map(AltName::Host).collect();
        let mut names: Vec<_> = given.iter().filter_map(encoded).collect();
        let earlier_names = replaces.iter().flat_map(|it| &it.names);
        for name in earlier_names.filter(|it| Some(*it) != own.as_ref()) {
            let text = text(name);
            match encoded(name) {
                Some(known) if names.contains(&known) => {}
                Some(_) if matches!(name, AltName::Host(_)) && !hosts.is_empty() => {
                    notes.push(format!("dropped {text}, which --host does not name"));
                }
                Some(kept) => {
                    names.push(kept);
                    notes.push(format!("kept {text}"));
                }
                None => notes.push(format!("dropped {text}, which this command cannot write")),
            }
        }
        let days = args
            .days
            .or(replaces.as_ref().map(days_of))
            .unwrap_or(DEFAULT_DAYS);
        if args.days.is_none() && days != DEFAULT_DAYS {
            notes.push(format!("kept the lifetime, as with --days {days}"));
        }
        Terms {
            names,
            days,
            replaces,
            notes,
        }
    }
}

/// The holder's certificate at `path`, or why the file there is none.
fn earlier(path: &Path, holder: &Holder) -> Result<Option<Issued>, String> {
    if !path.exists() {
        return Ok(None);
    }
    let issued = Issued::read(path).map_err(|error| error.to_string())?;
    match &issued.holder {
        Some(other) if other != holder => Err(format!("it belonged to {other}")),
        Some(_) => Ok(Some(issued)),
        None => Err("it had no valid name".into()),
    }
}

/// A certificate's lifetime in whole days, which leaves out the time by which it was backdated.
fn days_of(issued: &Issued) -> u32 {
    let days = (issued.lifetime_s + DAY.as_secs() / 2) / DAY.as_secs();
    u32::try_from(days)
        .unwrap_or(u32::MAX)
        .clamp(1, AUTHORITY_DAYS)
}

fn text(name: &AltName) -> String {
    if let AltName::Host(text) | AltName::Uri(text) | AltName::Mail(text) = name {
        format!("the name {text:?}")
    } else {
        "a name of a rare kind".into()
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the caller says what it drops"
)]
fn encoded(name: &AltName) -> Option<SanType> {
    let ascii = |text: &str| text.try_into().ok();
    match name {
        AltName::Host(host) => match host.parse() {
            Ok(address) => Some(SanType::IpAddress(address)),
            Err(_) => ascii(host).map(SanType::DnsName),
        },
        AltName::Uri(uri) => ascii(uri).map(SanType::URI),
        AltName::Mail(address) => ascii(address).map(SanType::Rfc822Name),
        _ => None,
    }
}
