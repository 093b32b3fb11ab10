// The request and the answer of each route that the console calls.

import type * as Api from "./api.js";

export interface Reads {
  "v1/access": [Api.GetAccessRequest, Api.GetAccessResponse];
  "v1/audit": [Api.ReadAuditRequest, Api.ReadAuditResponse];
  "v1/budgets": [Api.ClusterBudgetsRequest, Api.ReadBudgetsResponse];
  "v1/explain": [With<Api.ExplainRequest, { affinity: string }>, Api.ExplainResponse];
  "v1/gateways": [Api.ListGatewaysRequest, Api.ListGatewaysResponse];
  "v1/history": [Api.ReadHistoryRequest, Api.ClusterHistory];
  "v1/keys": [Api.ListKeysRequest, Api.ListKeysResponse];
  "v1/ledger": [Api.ReadLedgerRequest, Api.ReadLedgerResponse];
  "v1/members": [Api.ListMembersRequest, Api.ListMembersResponse];
  "v1/overview": [Api.ClusterOverviewRequest, Api.ReadOverviewResponse];
  "v1/quota": [Api.GetQuotaRequest, Api.GetQuotaResponse];
  "v1/shares": [Api.ReadSharesRequest, Api.Shares];
  "v1/spend": [Api.ReadSpendRequest, Api.ReadSpendResponse];
  "v1/status": [Api.StatusRequest, Api.StatusResponse];
  "v1/target": [Api.ReadTargetRequest, Api.ReadTargetResponse];
  "v1/target/versions": [Api.ReadTargetRequest, Api.ReadVersionsResponse];
  "v1/tenant": [Api.ClusterTenantRequest, Api.ReadTenantResponse];
  "v1/tenant/adjustments": [Api.ListAdjustmentsRequest, Api.ListAdjustmentsResponse];
  "v1/tenant/members": [Api.ListTenantMembersRequest, Api.ListTenantMembersResponse];
  "v1/tenants": [Api.ListTenantsRequest, Api.ListTenantsResponse];
  "v1/whoami": [Api.WhoAmIRequest, Api.WhoAmIResponse];
}

/** Reads whose answer is a file. */
export interface Files {
  "v1/policy": Api.ExportPolicyRequest;
  "v1/spend.csv": Api.ExportSpendRequest;
}

/** Changes with a JSON body. */
export interface Changes {
  "v1/access": [ChangeAccess, Api.ChangeAccessResponse];
  "v1/keys": [Api.CreateKeyRequest, Api.CreateKeyResponse];
  "v1/target/reset": [Api.ResetLimitRequest, Api.ResetLimitResponse];
  "v1/target/resume": [Api.ResumeTargetRequest, Api.ResumeTargetResponse];
  "v1/tenant": [UpdateTenant, Api.UpdateTenantResponse];
  "v1/tenant/adjust": [AdjustTenant, Omit<Api.AdjustTenantResponse, "status"> & { status: "applied" | "already" }];
}

/** Changes with the method DELETE. */
export interface Removals {
  "v1/keys": [Api.RevokeKeyRequest, Api.RevokeKeyResponse];
  "v1/tenant": [Api.DeleteTenantRequest, Api.DeleteTenantResponse];
}

/** Requests whose body is a policy file. */
export interface Uploads {
  "v1/policy": [Api.ApplyPoliciesRequest, Api.ApplyPoliciesResponse];
  "v1/policy/what-if": [Api.ReplayPoliciesRequest, Api.ReplayPoliciesResponse];
}

/** A request in which any field may be left out. */
export type Fields<T> = { [K in keyof T]?: T[K] | undefined };

/** A number of units, or dollars as a text such as "$20". */
export type Amount = number | string;

type With<T, Changed> = Omit<T, keyof Changed> & Changed;
type ChangeAccess = With<
  Api.ChangeAccessRequest,
  { set_principal: Fields<Api.SetPrincipal>; add_token: Fields<Api.AddToken> }
>;
type UpdateTenant = With<
  Api.UpdateTenantRequest,
  { caps: Record<string, Amount>; value_caps: With<Api.ValueCap, { cap: Amount | undefined }>[] }
>;
export type AdjustTenant = With<
  Api.AdjustTenantRequest,
  { add: Record<string, Amount>; charge: Amount; refund: Amount }
>;
