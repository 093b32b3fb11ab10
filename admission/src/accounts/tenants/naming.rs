//! Gives names to the accounts from rules that stored none, whenever an operation tells whose they are.
//!
//! A charge does that by itself. But a spent account is never charged, and without names it would give no notice and be in no list.

use crate::accounts::{AccountRoute, Accounts, Caller};

impl Accounts {
    /// True if some account lacks its names, and the rules can give them.
    #[inline]
    fn may_name(&self) -> bool {
        self.table.unnamed() > 0 && self.rules.names_accounts()
    }

    /// Names the accounts on the route of an ask that is not granted.
    #[inline]
    pub(crate) fn name_route(&mut self, caller: Caller<'_>, route: &AccountRoute) {
        if !self.may_name() {
            return;
        }
        for stop in route.stops.iter().filter(|it| !it.is_shared) {
            let label = self.setup.scopes.get(stop.scope).and_then(|it| it.label());
            let value = label.and_then(|it| caller.labels.get(it));
            self.table.name(stop.account, caller.tenant, value);
        }
    }

    /// Names a tenant's own accounts, and those of the members in the caller's labels.
    pub(super) fn name_own(&mut self, caller: Caller<'_>) {
        if !self.may_name() {
            return;
        }
        for scope in self.setup.scopes.iter().filter(|it| it.each.is_some()) {
            let key = self.account_in(scope, caller.tenant, caller.digest, caller.labels);
            let value = scope.label().and_then(|it| caller.labels.get(it));
            self.table.name(key, caller.tenant, value);
        }
    }
}
