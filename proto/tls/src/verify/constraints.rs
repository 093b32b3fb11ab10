//! Name constraints (RFC 5280, 4.2.1.10) for a common name.
//!
//! X.509 constrains only subject alternative names. Weir also knows a client by its common name, so without this an
//! authority that is confined to one team could issue a certificate for `admin`.

use x509_parser::prelude::{GeneralName, GeneralSubtree, NameConstraints};

/// True if `name` is in no excluded subtree and, if DNS names, URIs or mail addresses are permitted, in one of those.
pub(crate) fn permit(constraints: &NameConstraints<'_>, name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let matches = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
        let subtrees = subtrees.iter().flatten();
        subtrees.filter_map(|it| holds(&it.base, &name)).collect()
    };
    let permitted = matches(&constraints.permitted_subtrees);
    let excluded = matches(&constraints.excluded_subtrees);
    (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true)
}

/// Whether a subtree holds a name in lower case; `None` if it is not about names that are text.
fn holds(base: &GeneralName<'_>, name: &str) -> Option<bool> {
    if let GeneralName::DNSName(base) = base {
        let is_host = !name.contains(['/', ':']);
        let is_under = is_host && (is_at(name, base) || is_at(name, &format!(".{base}")));
        Some(base.is_empty() || is_under)
    } else if let GeneralName::URI(base) = base {
        Some(host_of(name).is_some_and(|host| is_at(host, base)))
    } else if let GeneralName::RFC822Name(base) = base {
        let host = name.rsplit_once('@').filter(|_| !name.contains('/'));
        Some(host.is_some_and(|(_, host)| is_at(host, base) || name.eq_ignore_ascii_case(base)))
    } else {
        None
    }
}

/// A base with a leading dot stands for all hosts below it, and any other for one host.
fn is_at(host: &str, base: &str) -> bool {
    let base = base.to_ascii_lowercase();
    host == base || (base.starts_with('.') && host.ends_with(&base))
}

fn host_of(uri: &str) -> Option<&str> {
    let (_, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    authority.rsplit('@').next()?.split(':').next()
}
