//! Finds the items in a file, however an editor, a shell or a secret store has left it.
//!
//! The usual PEM parsers pass over a block whose BEGIN line is not exactly a line of its own. Here white space means
//! nothing, and whatever looks like an item and cannot be read is reported as one.

use crate::files::der;
use crate::files::item::{Item, Kind};
use crate::limits::BASE64_LAYERS_MAX;
use data_encoding::BASE64_NOPAD;

const BEGIN: &str = "-----BEGIN";
const END: &str = "-----END";
const DASHES: &str = "-----";
/// How PEM begins once it is wrapped in base64.
pub(crate) const BEGIN_IN_BASE64: &str = "LS0tLS1CRUdJT";
/// A word of base64 this long is no prose. Lines of PEM have 64 characters.
const FRAGMENT_CHARS_MIN: usize = 60;

/// An item, and the line in which it begins if the file has lines.
pub(crate) type Found = (Option<usize>, Item);

/// Everything in a file but the text around its blocks, such as OpenSSL's "Bag Attributes".
pub(crate) fn items(bytes: &[u8]) -> Vec<Found> {
    within(bytes, BASE64_LAYERS_MAX)
}

fn within(bytes: &[u8], layers: usize) -> Vec<Found> {
    let text = text(bytes);
    if text.contains(BEGIN) || text.contains(END) {
        let mut found = blocks(&text);
        if holds_der(bytes) {
            found.push((None, Item::Other(Kind::Fragment)));
        }
        return found;
    }
    let unquoted = text.trim().trim_matches(['"', '\'']);
    let items = match base64(&unescaped(unquoted)) {
        _ if unquoted.is_empty() => Vec::new(),
        Some(inner) if layers > 0 => {
            let found = within(&inner, layers - 1).into_iter();
            found.map(|(_, item)| item).collect()
        }
        _ if holds_der(bytes) => der::items(bytes, Kind::Damaged),
        _ if has_fragment(&text) => vec![Item::Other(Kind::Fragment)],
        _ => der::items(bytes, Kind::Text),
    };
    items.into_iter().map(|item| (None, item)).collect()
}

/// PEM is ASCII, so without zero bytes and byte order marks UTF-16 reads like UTF-8. That also holds for a file in which
/// one was appended to the other, as PowerShell does.
fn text(bytes: &[u8]) -> String {
    let is_kept = |byte: &u8| !matches!(byte, 0 | 0xfe | 0xff);
    let bytes: Vec<u8> = bytes.iter().copied().filter(is_kept).collect();
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Removes the escapes of JSON and of environment files.
fn unescaped(text: &str) -> String {
    let text = text.replace("\\n", " ").replace("\\r", " ");
    text.replace('\\', "")
}

/// Takes several encodings in a row, and any white space.
fn base64(text: &str) -> Option<Vec<u8>> {
    let text: String = text.split_whitespace().collect();
    let parts = text.split('=').map(|it| BASE64_NOPAD.decode(it.as_bytes()));
    Some(parts.collect::<Result<Vec<_>, _>>().ok()?.concat())
}

/// True if a binary certificate begins somewhere: two nested long sequences.
fn holds_der(bytes: &[u8]) -> bool {
    let mut windows = bytes.windows(6);
    windows.any(|it| matches!(it, [0x30, 0x82, _, _, 0x30, 0x81 | 0x82]))
}

/// True if there is a piece of a block. In base64, DER begins with M.
pub(crate) fn has_fragment(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c));
    let is_encoded = |word: &str| word.starts_with('M') || word.starts_with(BEGIN_IN_BASE64);
    text.contains(END) || words.any(|it| it.len() >= FRAGMENT_CHARS_MIN && is_encoded(it))
}

fn blocks(text: &str) -> Vec<Found> {
    let mut found = Vec::new();
    let mut kept = String::new();
    let mut in_commented_block = false;
    for (number, line) in (1..).zip(text.lines()) {
        // An authority that was commented out must not be trusted, even if only its first line has the mark.
        let is_comment = line.trim_start().starts_with('#');
        if line.contains(BEGIN) {
            in_commented_block = is_comment;
            found.extend(is_comment.then_some((Some(number), Item::Other(Kind::Commented))));
        }
        if !is_comment && !in_commented_block {
            kept += &unescaped(line);
        }
        in_commented_block &= !line.contains(END);
        kept.push('\n');
    }
    let mut line = 1;
    for (index, part) in kept.split(BEGIN).enumerate() {
        let (items, after) = match index {
            0 => (Vec::new(), part),
            _ => block(part).unwrap_or((vec![Item::Other(Kind::Damaged)], "")),
        };
        found.extend(items.into_iter().map(|item| (Some(line), item)));
        line += part.matches('\n').count();
        let first = line - after.matches('\n').count();
        let fragment = (first..)
            .zip(after.lines())
            .find(|(_, it)| has_fragment(it));
        found.extend(fragment.map(|(number, _)| (Some(number), Item::Other(Kind::Fragment))));
    }
    found
}

/// The items of the block whose label begins `text`, and the text after it. `None` if it is damaged.
fn block(text: &str) -> Option<(Vec<Item>, &str)> {
    let (label, rest) = text.split_once(DASHES)?;
    let (body, rest) = rest.split_once(END)?;
    let (closing, after) = rest.split_once(DASHES)?;
    // If the END line is cut off, the next dashes are another block's.
    if !closing.split_whitespace().eq(label.split_whitespace()) {
        return None;
    }
    let label = label.split_whitespace().collect::<Vec<_>>().join(" ");
    let other = |kind| vec![Item::Other(kind)];
    let der = || base64(body).filter(|it| !it.is_empty());
    let items = match label.as_str() {
        // `openssl ecparam -genkey` writes it before the key, which names its curve itself.
        "EC PARAMETERS" => Vec::new(),
        "OPENSSH PRIVATE KEY" => other(Kind::SshKey),
        "RSA PUBLIC KEY" => other(Kind::PublicKey),
        "TRUSTED CERTIFICATE" => vec![der::trusted(&der()?)],
        _ if body.contains("4,ENCRYPTED") => other(Kind::EncryptedKey),
        _ if label.ends_with("CERTIFICATE") || label.ends_with("PRIVATE KEY") => {
            der::items(&der()?, Kind::Damaged)
        }
        _ => der().map_or_else(|| other(Kind::Unknown), |it| der::items(&it, Kind::Unknown)),
    };
    Some((items, after))
}
