//! Calls the services by the name of a method, with encoded messages.

use super::AdminService;
use crate::access::{Caller, Method};
use crate::admin::Admin;
use crate::error::internal;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::sync::LazyLock;
use std::time::Duration;
use tonic::{Request, Response, Status};
use weir_proto::error::WireError;
use weir_proto::v1::access_service_server::AccessService;
use weir_proto::v1::accounts_service_server::AccountsService;
use weir_proto::v1::audit_service_server::AuditService;
use weir_proto::v1::cluster_service_server::ClusterService;
use weir_proto::v1::gateways_service_server::GatewaysService;
use weir_proto::v1::history_service_server::HistoryService;
use weir_proto::v1::keys_service_server::KeysService;
use weir_proto::v1::members_service_server::MembersService;
use weir_proto::v1::overview_service_server::OverviewService;
use weir_proto::v1::policies_service_server::PoliciesService;
use weir_proto::v1::replay_service_server::ReplayService;
use weir_proto::v1::shares_service_server::SharesService;
use weir_proto::v1::spend_service_server::SpendService;
use weir_proto::v1::targets_service_server::TargetsService;
use weir_proto::v1::tenants_service_server::TenantsService;

/// The descriptors of the whole schema. The build has checked them, and a test that they are read.
pub(crate) fn schema() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        DescriptorPool::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap_or_default()
    });
    &POOL
}

/// What the schema says of a method.
pub(crate) fn descriptor_of(method: Method) -> Result<MethodDescriptor, WireError> {
    let find = |(service, name): (&str, &str)| {
        let service = schema().get_service_by_name(&format!("weir.v1.{service}"))?;
        service.methods().find(|it| it.name() == name)
    };
    let found = method.name().split_once('/').and_then(find);
    found.ok_or_else(|| internal("the schema lacks a method"))
}

/// Serves a unary method on this node, for a caller that waits for `patience`. Returns the encoded response.
pub(crate) async fn call(
    admin: &Admin,
    caller: &Caller,
    method: Method,
    request: Bytes,
    patience: Duration,
) -> Result<Bytes, WireError> {
    let it = AdminService(admin.clone());
    let call = Encoded {
        caller,
        request,
        patience,
    };
    match method {
        Method::Routes => call.to(|request| it.routes(request)).await,
        Method::Status => call.to(|request| it.status(request)).await,
        Method::Transfer => call.to(|request| it.transfer(request)).await,
        Method::Drain => call.to(|request| it.drain(request)).await,
        Method::Undrain => call.to(|request| it.undrain(request)).await,
        Method::GetTarget => call.to(|request| it.get_target(request)).await,
        Method::Explain => call.to(|request| it.explain(request)).await,
        Method::ListTargets => call.to(|request| it.list_targets(request)).await,
        Method::ListVersions => call.to(|request| it.list_versions(request)).await,
        Method::PutTarget => call.to(|request| it.put_target(request)).await,
        Method::PutTargets => call.to(|request| it.put_targets(request)).await,
        Method::PreviewTarget => call.to(|request| it.preview_target(request)).await,
        Method::DeleteTarget => call.to(|request| it.delete_target(request)).await,
        Method::ResumeTarget => call.to(|request| it.resume_target(request)).await,
        Method::Replay => call.to(|request| it.replay(request)).await,
        Method::GetQuota => call.to(|request| it.get_quota(request)).await,
        Method::UpdateTenant => call.to(|request| it.update_tenant(request)).await,
        Method::ReadLedger => call.to(|request| it.read_ledger(request)).await,
        Method::TakeLedger => call.to(|request| it.take_ledger(request)).await,
        Method::AdjustTenant => call.to(|request| it.adjust_tenant(request)).await,
        Method::ListAdjustments => call.to(|request| it.list_adjustments(request)).await,
        Method::ListTenants => call.to(|request| it.list_tenants(request)).await,
        Method::ListTenantMembers => call.to(|request| it.list_tenant_members(request)).await,
        Method::DeleteTenant => call.to(|request| it.delete_tenant(request)).await,
        Method::ResetLimit => call.to(|request| it.reset_limit(request)).await,
        Method::ReadOverview => call.to(|request| it.read_overview(request)).await,
        Method::ReadTenant => call.to(|request| it.read_tenant(request)).await,
        Method::ReadBudgets => call.to(|request| it.read_budgets(request)).await,
        Method::GetBriefTarget => call.to(|request| it.get_brief_target(request)).await,
        Method::ListBriefVersions => call.to(|request| it.list_brief_versions(request)).await,
        Method::ReadHistory => call.at_length(admin, |asked| it.read_history(asked)).await,
        Method::ReadTenantSums => {
            call.at_length(admin, |asked| it.read_tenant_sums(asked))
                .await
        }
        Method::ReadSpend => call.to(|request| it.read_spend(request)).await,
        Method::ExportSpend => {
            call.at_length(admin, |asked| Box::pin(it.export_spend_with_ledgers(asked)))
                .await
        }
        Method::ListMembers => call.to(|request| it.list_members(request)).await,
        Method::AddMember => call.to(|request| it.add_member(request)).await,
        Method::RemoveMember => call.to(|request| it.remove_member(request)).await,
        Method::ReplaceMember => call.to(|request| it.replace_member(request)).await,
        Method::SetPlacement => call.to(|request| it.set_placement(request)).await,
        Method::SetHome => call.to(|request| it.set_home(request)).await,
        Method::Upgrade => call.to(|request| it.upgrade(request)).await,
        Method::WhoAmI => call.to(|request| it.who_am_i(request)).await,
        Method::GetAccess => call.to(|request| it.get_access(request)).await,
        Method::ChangeAccess => call.to(|request| it.change_access(request)).await,
        Method::LookUpKey => call.to(|request| it.look_up_key(request)).await,
        Method::CreateKey => call.to(|request| it.create_key(request)).await,
        Method::ListKeys => call.to(|request| it.list_keys(request)).await,
        Method::RevokeKey => call.to(|request| it.revoke_key(request)).await,
        Method::ReportGateway => call.to(|request| it.report_gateway(request)).await,
        Method::ListGateways => call.to(|request| it.list_gateways(request)).await,
        Method::ReadAudit => call.to(|request| it.read_audit(request)).await,
        Method::Backup => Err(internal("a backup is a stream")),
    }
}

struct Encoded<'a> {
    caller: &'a Caller,
    request: Bytes,
    patience: Duration,
}

impl Encoded<'_> {
    async fn to<'a, Q: Message + Default, A: Message>(
        self,
        method: impl FnOnce(Request<Q>) -> BoxFuture<'a, Result<Response<A>, Status>>,
    ) -> Result<Bytes, WireError> {
        Ok(self.serve(method).await?.encode_to_vec().into())
    }

    /// Like `to`, but encodes the response on another thread, because that could hold up the workers' requests.
    async fn at_length<'a, Q: Message + Default, A: Message + 'static>(
        self,
        admin: &Admin,
        method: impl FnOnce(Request<Q>) -> BoxFuture<'a, Result<Response<A>, Status>>,
    ) -> Result<Bytes, WireError> {
        let response = self.serve(method).await?;
        let encode = move || Ok(response.encode_to_vec().into());
        let encoded = admin.threads().offload(encode).await;
        encoded.map_err(|error| internal(&error.to_string()))
    }

    async fn serve<'a, Q: Message + Default, A: Message>(
        self,
        method: impl FnOnce(Request<Q>) -> BoxFuture<'a, Result<Response<A>, Status>>,
    ) -> Result<A, WireError> {
        let message = Q::decode(self.request).map_err(|error| internal(&error.to_string()))?;
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.caller.clone());
        request.set_timeout(self.patience);
        let response = method(request).await.map_err(|status| {
            WireError::from_status(&status).unwrap_or_else(|| internal(status.message()))
        })?;
        Ok(response.into_inner())
    }
}
