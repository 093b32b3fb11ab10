//! Requests about principals and the audit trail.

use crate::wire::change_access_request::Change;
use crate::{Client, Error, wire};
use weir_admission::Rules;

impl Client {
    /// The principal that this client's credential belongs to.
    pub async fn who_am_i(&self) -> Result<wire::WhoAmIResponse, Error> {
        self.ask_any_node(wire::WhoAmIRequest {}).await
    }

    /// All principals, and whether access control is on.
    pub async fn access(&self) -> Result<wire::GetAccessResponse, Error> {
        self.ask_any_node(wire::GetAccessRequest {}).await
    }

    /// Changes who may do what. One that would lock this client out is [`Error::Denied`].
    ///
    /// Retried for up to ten seconds. If a removal took effect but its answer was lost, the retry is [`Error::Invalid`],
    /// because there is nothing left to remove.
    pub async fn change_access(&self, change: Change) -> Result<wire::ChangeAccessResponse, Error> {
        // A node of version 1.0 would skip these fields, and allow more than was asked.
        let is_new = match &change {
            Change::SetPrincipal(set) => {
                set.trusted == Some(true) || set.priorities.is_some() || set.models.is_some()
            }
            Change::AddToken(add) => add.expires_unix_s != 0,
            Change::Enabled(_) | Change::RemovePrincipal(_) | Change::RevokeToken(_) => false,
        };
        if is_new {
            let needs =
                || "trusted, priorities, models and expiries need feature level 5".to_owned();
            self.require_rules(Rules::V5, needs).await?;
        }
        let change = Some(change);
        self.ask_any_node(wire::ChangeAccessRequest { change })
            .await
    }

    /// One page of the audit trail, newest first. Empty only if there are no more records.
    pub async fn audit(
        &self,
        page: wire::ReadAuditRequest,
    ) -> Result<Vec<wire::AuditRecord>, Error> {
        Ok(self.ask_any_node(page).await?.records)
    }
}
