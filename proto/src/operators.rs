//! The table of the operators' methods. A node makes its rights, its gRPC services and its HTTP routes of it, and the Rust
//! client its requests.
//!
//! A service must have a row for each of its methods in the schema, and a row must name a right. Otherwise the node does not
//! compile.
//!
//! | column | meaning | its values are defined in |
//! |---|---|---|
//! | `takes`, `gives` | The bounds on a service's gRPC requests and responses. | `node/src/frontend/admin/services.rs` |
//! | `by` | The method of the node's `Admin` that serves it. | `node/src/admin` |
//! | `needs` | Who may call it, over any protocol. | `node/src/access/need.rs` |
//! | `size` | How large its response may be. | `node/src/frontend/admin/large_responses.rs` |
//! | `client` | Whether an answer proves that the shard can commit, and what explains an error. Absent if the client does not send it. | `client/src/transport/operator.rs` |
//! | `http` | A route: its verb and path, which nodes serve it, the size of its answer, and the required fields. | `node/src/frontend/http/operators/routes.rs` |
//!
//! A `stream` has only its right here. Both of its ends are written by hand.

/// Passes the table to the macro `$reader`. No part of the stable interface.
#[doc(hidden)]
#[macro_export]
macro_rules! operator_methods {
    ($reader:ident) => { $reader! {
        service ClusterService in cluster_service_server::ClusterServiceServer, takes SMALL, gives UNBOUNDED {
            rpc Routes(RoutesRequest) -> RoutesResponse by routes,
                needs ANY_ROLE_OR_PLAIN, size Small, client [commits false];
                http Get "/v1/routes" Here SMALL [];
            rpc Status(StatusRequest) -> StatusResponse by status,
                needs OBSERVER_OR_NODE, size Small, client [commits false];
                http Get "/v1/status" Here SMALL [];
            rpc Transfer(TransferRequest) -> TransferResponse by transfer,
                needs CLUSTER_ADMIN, size Small, client [commits false];
                http Post "/v1/transfer" Here SMALL [shard to];
            rpc Drain(DrainRequest) -> DrainResponse by drain,
                needs ADMIN_OR_SELF, size Small;
                http Post "/v1/drain" AtNode SMALL [node_id];
            rpc Undrain(UndrainRequest) -> UndrainResponse by undrain,
                needs ADMIN_OR_SELF, size Small;
                http Post "/v1/undrain" AtNode SMALL [node_id];
        }
        service TargetsService in targets_service_server::TargetsServiceServer, takes POLICY, gives BOUNDED {
            // Clients derive their local shares from the policy. `weir ctl apply` asks for each target of a small file.
            rpc GetTarget(GetTargetRequest) -> GetTargetResponse by get_target,
                needs ANY_ROLE, size Page, client [commits false];
                http Get "/v1/target" Brief PAGE [target];
            rpc Explain(ExplainRequest) -> ExplainResponse by explain,
                needs ANY_ROLE, size Small, client [commits true];
                http Get "/v1/explain" Here SMALL [target];
            rpc ListTargets(ListTargetsRequest) -> ListTargetsResponse by list_targets,
                needs OBSERVER, size Large, client [commits false];
                http Get "/v1/targets" Targets PAGE [];
            rpc ListVersions(ListVersionsRequest) -> ListVersionsResponse by list_versions,
                needs OBSERVER, size Large, client [commits false];
                http Get "/v1/target/versions" Brief LARGE [target];
                http Get "/v1/policy" Export LARGE [target];
            rpc PutTarget(PutTargetRequest) -> PutTargetResponse by put_target,
                needs POLICY_ADMIN, size Small, client [commits true];
                http Put "/v1/target" Here SMALL [target policy];
                http Post "/v1/policy" Apply LARGE [];
            rpc DeleteTarget(DeleteTargetRequest) -> DeleteTargetResponse by delete_target,
                needs POLICY_ADMIN, size Small, client [commits true];
                http Delete "/v1/target" Here SMALL [target];
            rpc ResumeTarget(ResumeTargetRequest) -> ResumeTargetResponse by resume_target,
                needs POLICY_ADMIN, size Small, client [commits true];
                http Post "/v1/target/resume" Here SMALL [target];
        }
        service PoliciesService in policies_service_server::PoliciesServiceServer, takes POLICY, gives BOUNDED {
            rpc PutTargets(PutTargetsRequest) -> PutTargetsResponse by put_targets,
                needs POLICY_ADMIN, size Small, client [commits true, on error too_old];
            rpc PreviewTarget(PreviewTargetRequest) -> PreviewTargetResponse by preview_target,
                needs OBSERVER, size Small, client [commits false, on error too_old];
        }
        service ReplayService in replay_service_server::ReplayServiceServer, takes POLICY, gives UNBOUNDED {
            rpc Replay(ReplayRequest) -> ReplayResponse by replay,
                needs POLICY_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/policy/what-if" WhatIf PAGE [];
        }
        // A page of a ledger is smaller than a policy.
        service AccountsService in accounts_service_server::AccountsServiceServer, takes POLICY, gives BOUNDED {
            // Applications show their users what is left.
            rpc GetQuota(GetQuotaRequest) -> GetQuotaResponse by get_quota,
                needs ANY_ROLE, size Small, client [commits false, on error too_old];
                http Get "/v1/quota" Here SMALL [target];
            rpc UpdateTenant(UpdateTenantRequest) -> UpdateTenantResponse by update_tenant,
                needs TENANT_ADMIN, size Small, client [commits true, on error too_old];
                http Post "/v1/tenant" Here SMALL [target tenant];
            rpc ReadLedger(ReadLedgerRequest) -> ReadLedgerResponse by read_ledger,
                needs OBSERVER, size Large, client [commits false, on error too_old];
                http Get "/v1/ledger" Here PAGE [target];
            rpc TakeLedger(TakeLedgerRequest) -> TakeLedgerResponse by take_ledger,
                needs TENANT_ADMIN, size Small, client [commits true, on error too_old];
                http Post "/v1/ledger/take" Here SMALL [target number];
        }
        service TenantsService in tenants_service_server::TenantsServiceServer, takes SMALL, gives BOUNDED {
            rpc AdjustTenant(AdjustTenantRequest) -> AdjustTenantResponse by adjust_tenant,
                needs TENANT_ADMIN, size Small, client [commits true, on error too_old];
                http Post "/v1/tenant/adjust" Here SMALL [target tenant id];
            rpc ListAdjustments(ListAdjustmentsRequest) -> ListAdjustmentsResponse by list_adjustments,
                needs OBSERVER, size Page, client [commits false, on error too_old];
                http Get "/v1/tenant/adjustments" Here PAGE [target tenant];
            rpc ListTenants(ListTenantsRequest) -> ListTenantsResponse by list_tenants,
                needs OBSERVER, size Page, client [commits false, on error too_old];
                http Get "/v1/tenants" Here PAGE [target];
            rpc ListTenantMembers(ListTenantMembersRequest) -> ListTenantMembersResponse by list_tenant_members,
                needs ANY_ROLE, size Page, client [commits false, on error too_old];
                http Get "/v1/tenant/members" Here PAGE [target tenant];
            rpc DeleteTenant(DeleteTenantRequest) -> DeleteTenantResponse by delete_tenant,
                needs TENANT_ADMIN, size Small, client [commits true, on error too_old];
                http Delete "/v1/tenant" Here SMALL [target tenant];
            rpc ResetLimit(ResetLimitRequest) -> ResetLimitResponse by reset_limit,
                needs TENANT_ADMIN, size Small, client [commits true, on error too_old];
                http Post "/v1/target/reset" Here SMALL [target limit];
        }
        service OverviewService in overview_service_server::OverviewServiceServer, takes SMALL, gives BOUNDED {
            rpc ReadOverview(ReadOverviewRequest) -> ReadOverviewResponse by read_overview,
                needs OBSERVER, size Large;
                http Get "/v1/overview" Overview PAGE [];
            rpc ReadTenant(ReadTenantRequest) -> ReadTenantResponse by read_tenant,
                needs ANY_ROLE, size Large;
                http Get "/v1/tenant" Tenant PAGE [];
            rpc ReadBudgets(ReadBudgetsRequest) -> ReadBudgetsResponse by read_budgets,
                needs OBSERVER, size Large;
                http Get "/v1/budgets" Budgets PAGE [];
            rpc GetBriefTarget(GetTargetRequest) -> ReadTargetResponse by get_brief_target,
                needs ANY_ROLE, size Large;
            rpc ListBriefVersions(ListVersionsRequest) -> ReadVersionsResponse by list_brief_versions,
                needs OBSERVER, size Large;
        }
        service HistoryService in history_service_server::HistoryServiceServer, takes SMALL, gives BOUNDED {
            rpc ReadHistory(ReadHistoryRequest) -> ReadHistoryResponse by read_history,
                needs OBSERVER, size Long, client [commits false];
                http Get "/v1/history" History PAGE [target from_unix_s to_unix_s step_s];
        }
        service SharesService in shares_service_server::SharesServiceServer, takes SMALL, gives BOUNDED {
            rpc ReadTenantSums(ReadTenantSumsRequest) -> ReadTenantSumsResponse by read_tenant_sums,
                needs OBSERVER, size Long;
                http Get "/v1/shares" Shares PAGE [target from_unix_s to_unix_s];
        }
        service SpendService in spend_service_server::SpendServiceServer, takes SMALL, gives BOUNDED {
            rpc ReadSpend(ReadSpendRequest) -> ReadSpendResponse by read_spend,
                needs OBSERVER, size Large;
                http Get "/v1/spend" Spend PAGE [];
            rpc ExportSpend(ExportSpendRequest) -> ExportSpendResponse by export_spend,
                needs OBSERVER, size Long;
                http Get "/v1/spend.csv" SpendFile PAGE [];
        }
        service MembersService in members_service_server::MembersServiceServer, takes SMALL, gives UNBOUNDED {
            rpc ListMembers(ListMembersRequest) -> ListMembersResponse by list_members,
                needs OBSERVER, size Small, client [commits false, on error too_old];
                http Get "/v1/members" Here SMALL [];
            rpc AddMember(AddMemberRequest) -> AddMemberResponse by add_member,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/members" Here SMALL [node_id];
            rpc RemoveMember(RemoveMemberRequest) -> RemoveMemberResponse by remove_member,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Delete "/v1/members" Here SMALL [node_id];
            rpc ReplaceMember(ReplaceMemberRequest) -> ReplaceMemberResponse by replace_member,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/members/replace" Here SMALL [node_id successor];
            rpc SetPlacement(SetPlacementRequest) -> SetPlacementResponse by set_placement,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/placement" Here SMALL [settings];
            rpc SetHome(SetHomeRequest) -> SetHomeResponse by set_home,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/placement/home" Here SMALL [pool place];
            rpc Upgrade(UpgradeRequest) -> UpgradeResponse by upgrade,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/upgrade" Here SMALL [];
        }
        service AccessService in access_service_server::AccessServiceServer, takes SMALL, gives UNBOUNDED {
            rpc WhoAmI(WhoAmIRequest) -> WhoAmIResponse by who_am_i,
                needs ANY_ROLE_OR_CALLER, size Small, client [commits false, on error too_old];
                http Get "/v1/whoami" Here SMALL [];
            rpc GetAccess(GetAccessRequest) -> GetAccessResponse by get_access,
                needs CLUSTER_ADMIN, size Large, client [commits false, on error too_old];
                http Get "/v1/access" Here PAGE [];
            rpc ChangeAccess(ChangeAccessRequest) -> ChangeAccessResponse by change_access,
                needs CLUSTER_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/access" Here SMALL [];
        }
        service KeysService in keys_service_server::KeysServiceServer, takes SMALL, gives UNBOUNDED {
            rpc LookUpKey(LookUpKeyRequest) -> LookUpKeyResponse by look_up_key,
                needs CLIENT, size Small, client [commits false, on error too_old];
            rpc CreateKey(CreateKeyRequest) -> CreateKeyResponse by create_key,
                needs TENANT_ADMIN, size Small, client [commits false, on error too_old];
                http Post "/v1/keys" Key SMALL [name];
            rpc ListKeys(ListKeysRequest) -> ListKeysResponse by list_keys,
                needs TENANT_ADMIN, size Large, client [commits false, on error too_old];
                http Get "/v1/keys" Here PAGE [];
            rpc RevokeKey(RevokeKeyRequest) -> RevokeKeyResponse by revoke_key,
                needs TENANT_ADMIN, size Small, client [commits false, on error too_old];
                http Delete "/v1/keys" Here SMALL [];
        }
        service GatewaysService in gateways_service_server::GatewaysServiceServer, takes REPORT, gives UNBOUNDED {
            rpc ReportGateway(ReportGatewayRequest) -> ReportGatewayResponse by report_gateway,
                needs CLIENT, size Small, client [commits false];
            rpc ListGateways(ListGatewaysRequest) -> ListGatewaysResponse by list_gateways,
                needs OBSERVER, size Large, client [commits false];
                http Get "/v1/gateways" Here LARGE [];
        }
        service AuditService in audit_service_server::AuditServiceServer, takes SMALL, gives UNBOUNDED {
            rpc ReadAudit(ReadAuditRequest) -> ReadAuditResponse by read_audit,
                needs CLUSTER_ADMIN, size Large, client [commits false, on error too_old];
                http Get "/v1/audit" Here PAGE [];
        }
        stream BackupService Backup, needs CLUSTER_ADMIN;
    } };
}
