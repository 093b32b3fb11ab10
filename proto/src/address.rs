//! Network addresses, written as `host:port`. Nodes, clients and commands all check them here.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An address that a client can put into a URL and dial. Two are equal if they differ only in spelling, such as the case
/// of a name. Names are not resolved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: Host,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    /// An IP address with the zone of an IPv6 address, which may be empty.
    Ip(IpAddr, String),
    /// A host name in lower case, without a final dot.
    Name(String),
}

/// Why a text is not an [`Address`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The text is a URL.
    #[error("leave out the scheme")]
    Scheme,
    /// The text does not end in a colon and a port.
    #[error("it has no port")]
    NoPort,
    /// The port is out of range, or no number.
    #[error("its port is not a number from 1 to 65535")]
    Port,
    /// The port is 0, on which one can only listen.
    #[error("its port is not a number from 1 to 65535")]
    AnyPort,
    /// Nothing stands before the port.
    #[error("it has no host")]
    NoHost,
    /// No host has this character.
    #[error("a host cannot contain {0:?}")]
    Character(char),
    /// An IPv6 address lacks its brackets; [`bracketed`] adds them.
    #[error("an IPv6 address needs brackets and a port, as in [::1]:7400")]
    Brackets,
    /// The host is malformed, or stands for many machines.
    #[error("its host is neither a name nor the IP address of one machine")]
    Host,
}

impl Address {
    /// Reads `host:port`, where the host is a name, an IPv4 address, or an IPv6 address in brackets.
    ///
    /// # Errors
    /// The first fault, in the order of [`AddressError`], except that `AnyPort` comes last.
    pub fn parse(text: &str) -> Result<Address, AddressError> {
        if text.contains("://") {
            return Err(AddressError::Scheme);
        }
        let (host, port) = text
            .rsplit_once(':')
            .filter(|_| !text.ends_with(']'))
            .ok_or(AddressError::NoPort)?;
        let port = port.parse().map_err(|_| AddressError::Port)?;
        let host = Host::parse(host)?;
        if port == 0 {
            return Err(AddressError::AnyPort);
        }
        Ok(Address { host, port })
    }

    /// True for `0.0.0.0` and `[::]`. Who dials them reaches their own machine.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host, Host::Ip(ip, _) if ip.is_unspecified())
    }

    /// Why no other machine can dial this address, with the remedy. One can still listen on a wildcard.
    pub fn why_undialable(&self) -> Option<&'static str> {
        if self.is_wildcard() {
            return Some("wildcards belong under [listen]");
        }
        let lacks_zone = matches!(
            &self.host,
            Host::Ip(IpAddr::V6(ip), zone) if ip.is_unicast_link_local() && zone.is_empty()
        );
        lacks_zone.then_some("a link-local address without a zone leads nowhere, so name another")
    }

    /// True for a loopback address, and for `localhost`.
    pub fn is_loopback(&self) -> bool {
        match &self.host {
            Host::Ip(ip, _) => ip.is_loopback(),
            Host::Name(name) => name == "localhost",
        }
    }
}

impl Host {
    fn parse(text: &str) -> Result<Host, AddressError> {
        if text.is_empty() {
            return Err(AddressError::NoHost);
        }
        let is_foreign = |it: &char| !it.is_ascii_alphanumeric() && !"-._:[]%".contains(*it);
        if let Some(foreign) = text.chars().find(is_foreign) {
            return Err(AddressError::Character(foreign));
        }
        let host = match text.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(inner) => Host::ipv6(inner),
            None if Host::ipv6(text).is_some() => return Err(AddressError::Brackets),
            None => Host::ipv4_or_name(text),
        };
        let is_group = |ip: &IpAddr| ip.is_multicast() || *ip == Ipv4Addr::BROADCAST;
        host.filter(|host| !matches!(host, Host::Ip(ip, _) if is_group(ip)))
            .ok_or(AddressError::Host)
    }

    fn ipv6(text: &str) -> Option<Host> {
        let (ip, zone) = match text.split_once('%') {
            Some((_, zone)) if !is_name(zone) => return None,
            Some(parts) => parts,
            None => (text, ""),
        };
        let ip: Ipv6Addr = ip.parse().ok()?;
        Some(Host::Ip(ip.to_canonical(), zone.to_owned()))
    }

    fn ipv4_or_name(text: &str) -> Option<Host> {
        // Resolvers read other numbers as well, but rarely as they were meant: 10.0.1 is 10.0.0.1, and 010 is 8. Only these
        // two short forms are in common use.
        let ip = match text {
            "0" => Ok(Ipv4Addr::UNSPECIFIED),
            "127.1" => Ok(Ipv4Addr::LOCALHOST),
            _ => text.parse(),
        };
        if let Ok(ip) = ip {
            return Some(Host::Ip(ip.into(), String::new()));
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_numeric = name.bytes().all(|it| it.is_ascii_digit() || it == b'.');
        (is_name(name) && !is_numeric).then(|| Host::Name(name.to_ascii_lowercase()))
    }
}

fn is_name(text: &str) -> bool {
    text.split('.')
        .all(|label| !label.is_empty() && !label.contains([':', '[', ']', '%']))
}

/// True if two texts are the same address.
pub fn is_same(one: &str, other: &str) -> bool {
    one == other || Address::parse(one).is_ok_and(|one| Address::parse(other) == Ok(one))
}

/// Adds the brackets that an IPv6 address lacks, and leaves any other text as it is. Earlier releases let a node advertise
/// `::1:7400`, and it listens on `[::1]:7400` then.
pub fn bracketed(text: &str) -> Cow<'_, str> {
    match (Address::parse(text), text.rsplit_once(':')) {
        (Err(AddressError::Brackets), Some((host, port))) => format!("[{host}]:{port}").into(),
        _ => text.into(),
    }
}

/// The URL by which an address that a node advertises is dialled.
pub fn url(address: &str) -> String {
    format!("http://{}", bracketed(address))
}
