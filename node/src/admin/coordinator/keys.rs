//! A key and its tenant's budget in one request. The catalog has the first, and the shard of each target the second.

use super::Coordinator;
use super::relay::decode;
use crate::access::{Caller, Method};
use crate::error::malformed;
use weir_policy::Budget;
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

impl Coordinator {
    /// Makes a key, and then sets the budget that the request has. If only that fails, the answer has the key and a warning.
    pub(crate) async fn create_key(
        &self,
        caller: &Caller,
        mut request: wire::CreateKeyRequest,
    ) -> Result<wire::CreateKeyResponse, WireError> {
        let updates = match request.budget.take() {
            Some(budget) => self.updates_for(caller, &request, &budget).await?,
            None => Vec::new(),
        };
        let created = self
            .change(caller, Method::CreateKey, &request)
            .anywhere()
            .await?;
        let mut answer: wire::CreateKeyResponse = decode(created)?;
        let key = answer.key.clone().unwrap_or_default();
        for mut update in updates
            .into_iter()
            .filter(|it| is_among(&key.targets, &it.target))
        {
            update.tenant = if key.tenant.is_empty() {
                key.name.clone()
            } else {
                key.tenant.clone()
            };
            if let Err(error) = self
                .change(caller, Method::UpdateTenant, &update)
                .anywhere()
                .await
            {
                answer.warnings.push(format!(
                    "the key was made, but its budget at {:?} may not be set: {}; set it with `weir ctl tenant --cap`",
                    update.target, error.message
                ));
            }
        }
        Ok(answer)
    }

    /// An update without a tenant for each target of a key that can take the `budget`.
    async fn updates_for(
        &self,
        caller: &Caller,
        key: &wire::CreateKeyRequest,
        budget: &str,
    ) -> Result<Vec<wire::UpdateTenantRequest>, WireError> {
        self.admin.authorize(caller, Method::CreateKey)?;
        let wrong = |rule: &str| malformed("budget", rule.into());
        let budget = Budget::parse(budget).map_err(|rule| wrong(&rule))?;
        if !key.tenants.is_empty() {
            return Err(wrong(
                "is one tenant's, so a key for several cannot have one; give each its own with `weir ctl tenant --cap`",
            ));
        }
        if let Some(other) = self.other_key_of_tenant(caller, key).await? {
            return Err(wrong(&format!(
                "is the whole tenant's, and would also apply to its key {other:?}; leave it out, give this key a tenant of its own, \
                 or change the tenant's budget with `weir ctl tenant --cap`"
            )));
        }
        let (mut updates, mut request) = (Vec::new(), wire::ListTargetsRequest::default());
        loop {
            let page = self.list_targets(caller, request.clone()).await?;
            let targets = page
                .targets
                .iter()
                .filter(|it| key.targets.is_empty() || is_among(&key.targets, &it.name));
            updates.extend(targets.filter_map(|target| {
                let limit = &budget.limit_in(target.policy.as_ref()?)?.name;
                Some(wire::UpdateTenantRequest {
                    target: target.name.clone(),
                    caps: [(limit.clone(), budget.micro_usd)].into(),
                    expect_budgets: vec![limit.clone()],
                    ..wire::UpdateTenantRequest::default()
                })
            }));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        let rule = "must have the period of its target's budget, or none, as in $50. If the target has no budget yet, start the gateway \
                    with --budget, or add budget = \"$20/month\" to its policy";
        Some(updates)
            .filter(|it| !it.is_empty())
            .ok_or_else(|| wrong(rule))
    }

    /// The name of a key that has the same tenant as the new `key`, and another name.
    async fn other_key_of_tenant(
        &self,
        caller: &Caller,
        key: &wire::CreateKeyRequest,
    ) -> Result<Option<String>, WireError> {
        let named = key.tenant.as_ref().unwrap_or(&key.name);
        let request = wire::ListKeysRequest {
            name: String::new(),
            tenant: caller.tenant_for(named.clone()),
        };
        let caller = self.admin.authorize(caller, Method::ListKeys)?;
        let access = self.admin.shards.access();
        let listed = access.list_keys(&caller, &request).await?;
        // A key for several tenants has no budget of its own to lose.
        let mut of_tenant = listed.keys.into_iter().filter(|it| it.tenants.is_empty());
        Ok(of_tenant.find(|it| it.name != key.name).map(|it| it.name))
    }
}

fn is_among(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|it| {
        it.strip_suffix('*')
            .map_or(it == name, |start| name.starts_with(start))
    })
}
