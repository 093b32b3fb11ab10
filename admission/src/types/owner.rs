//! Who may act on a call or a grant.

/// The sender of an operation, as far as ownership goes. Principals are known by keyed digests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Owner {
    /// The digest of the sender's principal, which will own what the operation creates.
    pub(crate) digest: u64,
    /// [`Principal::ANONYMOUS`](crate::Principal::ANONYMOUS); `None` under rules to which it is a name like any other.
    pub(crate) anonymous: Option<u64>,
}

impl Owner {
    /// True if the sender may act on what belongs to the principal with the digest `of`.
    pub(crate) fn may_act_for(self, of: u64) -> bool {
        self.digest == of || [Some(of), Some(self.digest)].contains(&self.anonymous)
    }
}
