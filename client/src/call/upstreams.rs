//! Routed calls: those that leave the choice of their upstream to the cluster.

use super::Call;
use crate::Guard;
use crate::limits::SENDS_MAX;
use crate::provider::Response;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_proto::call::affinity_of;

/// What precedes the upstream in the text of a grant or a handle. Neither has it anywhere else.
const MARK: &str = ".u";

/// What a call says about its upstreams, not yet checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Routing {
    pub(super) upstreams: Vec<String>,
    pub(super) avoid: Vec<String>,
    /// A hash, or 0.
    pub(super) affinity: u64,
}

impl Call {
    /// Lets Weir choose where the call goes, among up to 16 upstreams of the target's policy that the caller can reach.
    /// [`Guard::upstream`] tells the choice.
    ///
    /// Names that the policy lacks are ignored, and one name pins the call. The list replaces an earlier one, and an empty list
    /// leaves the call unrouted. A routed call has at most 7 labels, none of them `provider`. It is never prepaid, and needs
    /// feature level 5.
    ///
    /// ```no_run
    /// # async fn run(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// # async fn connect(_upstream: &str) -> std::io::Result<()> { Ok(()) }
    /// use weir_client::{Call, Outcome};
    ///
    /// let mut next = Some(Call::new("llm", "acme", "batch").cost("tokens", 800).upstreams(["east", "west"]));
    /// while let Some(call) = next {
    ///     let guard = client.admit_wait(&call).await?;
    ///     let upstream = guard.upstream().unwrap_or_default();
    ///     if connect(upstream).await.is_ok() {
    ///         // ... make the call ...
    ///         guard.settle(Outcome::Ok, [("tokens", 640)]).await?;
    ///         break;
    ///     }
    ///     next = guard.failover(&call);
    ///     guard.connection_failed().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn upstreams(self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Call {
        self.routed(|routing| {
            routing.upstreams.clear();
            add(&mut routing.upstreams, names);
        })
    }

    /// Adds to the upstreams that have failed this call, up to 16 in all. It goes to one of them only if no other can serve it.
    /// Needs [`Call::upstreams`].
    pub fn avoid(self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Call {
        self.routed(|routing| add(&mut routing.avoid, names))
    }

    /// The same call, but avoiding `upstream`; `None` if it has nowhere else to go.
    fn leaving(&self, upstream: &str) -> Option<Call> {
        let Routing {
            upstreams, avoid, ..
        } = self.terms.routing.as_deref()?;
        let untried = Vec::from_iter(upstreams.iter().filter(|it| !avoid.contains(it)));
        let has_other = untried.len() > 1 && untried.iter().any(|it| it.as_str() == upstream);
        (has_other && avoid.len() + 1 < SENDS_MAX).then(|| self.clone().avoid([upstream]))
    }

    /// Names the call's conversation. Calls with the same name prefer the same upstream, which has their prompt cached. Only a
    /// hash of it is sent, and an empty one names none. Needs [`Call::upstreams`].
    pub fn affinity(self, conversation: impl AsRef<[u8]>) -> Call {
        let name = Some(conversation.as_ref()).filter(|it| !it.is_empty());
        self.routed(|routing| routing.affinity = name.map_or(0, affinity_of))
    }

    fn routed(mut self, change: impl FnOnce(&mut Routing)) -> Call {
        let field = &mut self.terms.to_mut().routing;
        let mut routing = field.take().unwrap_or_default();
        change(&mut routing);
        *field = Some(routing).filter(|it| **it != Routing::default());
        self
    }
}

impl Guard {
    /// The call to ask for at once after this guard's upstream has failed `call`: the same, but avoiding that upstream, and with what
    /// is left of its deadline. `None` if that has passed, or if the call lists no other upstream that it does not avoid, has come
    /// back to an avoided one, or would now avoid three.
    ///
    /// Use it after a failed connection, and then release the guard. After an answer, use its call only if
    /// [`ResponseReceipt::fail_over`](crate::ResponseReceipt::fail_over) says so. Never use it after a timeout, since the
    /// upstream may still serve and bill the call.
    pub fn failover(&self, call: &Call) -> Option<Call> {
        let mut next = call.leaving(self.upstream()?)?;
        next.deadline_at = self.deadline_at().or(next.deadline_at);
        let is_in_time = next.deadline_at.is_none_or(|at| Instant::now() < at);
        is_in_time.then_some(next)
    }

    /// Like [`Guard::failover`], after the upstream has answered with this status and body. `None` also unless the status is 401 to
    /// 404, 408, 429 or 5xx, or the error is about the upstream's billing, key, account, load or model. So it is after a 504 or a 524,
    /// since the upstream may still serve and bill the call. An error with which the body of a success begins counts like the
    /// status that it stands for.
    pub fn failover_after(&self, call: &Call, status: u16, body: impl AsRef<[u8]>) -> Option<Call> {
        let next = self.failover(call)?;
        let mut response = Response::new("POST", status, [("", ""); 0], Duration::ZERO);
        response.feed(body.as_ref());
        response.end();
        response.is_refusal().then_some(next)
    }
}

/// Leaves out repetitions, so that a name which is avoided after each of many failures counts once against the bound.
fn add(list: &mut Vec<String>, names: impl IntoIterator<Item = impl AsRef<str>>) {
    for name in names {
        let name = name.as_ref();
        if !list.iter().any(|it| it == name) {
            list.push(name.to_owned());
        }
    }
}

/// The upstream in the name of a call; empty if the call is not routed. It is held inline, because a [`Grant`](crate::Grant) is
/// `Copy`.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("{:?}", self.get())]
pub(crate) struct UpstreamName {
    bytes: [u8; NAME_BYTES_MAX],
    len: usize,
}

impl UpstreamName {
    pub(crate) const NONE: UpstreamName = UpstreamName {
        bytes: [0; NAME_BYTES_MAX],
        len: 0,
    };

    /// Empty also if the text is too long for a name.
    pub(crate) fn new(name: Option<&str>) -> UpstreamName {
        let mut new = UpstreamName::NONE;
        if let Some(name) = name
            && let Some(room) = new.bytes.get_mut(..name.len())
        {
            room.copy_from_slice(name.as_bytes());
            new.len = name.len();
        }
        new
    }

    pub(crate) fn get(&self) -> Option<&str> {
        let name = std::str::from_utf8(self.bytes.get(..self.len)?).ok()?;
        (!name.is_empty()).then_some(name)
    }

    /// Splits the text of a grant or a handle into the call and its upstream. `None` if the upstream is malformed.
    pub(crate) fn split_off(text: &str) -> Option<(&str, UpstreamName)> {
        let Some((call, digits)) = text.split_once(MARK) else {
            return Some((text, UpstreamName::NONE));
        };
        let name = String::from_utf8(from_hexadecimal(digits)?).ok()?;
        let upstream = UpstreamName::new(Some(name.as_str()));
        upstream.get().is_some().then_some((call, upstream))
    }
}

/// The end of the text of a grant or a handle. In hexadecimal digits, any name is safe in a header, a URL or a command.
impl fmt::Display for UpstreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(name) = self.get() else {
            return Ok(());
        };
        f.write_str(MARK)?;
        name.bytes().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The bytes that pairs of hexadecimal digits stand for; `None` for any other text.
pub(super) fn from_hexadecimal(digits: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = digits.as_bytes().as_chunks::<2>();
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let byte = |&[high, low]: &[u8; 2]| u8::try_from(digit(high)? * 16 + digit(low)?).ok();
    let bytes: Option<Vec<u8>> = pairs.iter().map(byte).collect();
    bytes.filter(|_| rest.is_empty())
}

#[cfg(test)]
mod tests {
    use super::Call;

    #[test]
    fn a_call_fails_over_to_untried_upstreams_and_is_sent_three_times_at_most() {
        let call = Call::new("t", "a", "p").upstreams(["a", "b", "c", "d"]);
        let second = call.leaving("a").unwrap();
        assert!(second.leaving("a").is_none());
        assert!(second.leaving("b").unwrap().leaving("c").is_none());
        assert!(call.upstreams(["a"]).leaving("a").is_none());
    }
}
