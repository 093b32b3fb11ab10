// Written by scripts/types.js from proto/schema, where the fields are described.

export type WhoAmIRequest = Record<string, never>;

export interface WhoAmIResponse {
  enabled: boolean;
  principal?: Principal;
}

export type GetAccessRequest = Record<string, never>;

export interface GetAccessResponse {
  enabled: boolean;
  principals: Principal[];
}

export interface Principal {
  name: string;
  roles: Role[];
  targets: string[];
  tenants: string[];
  bound_tenant: string;
  certificates: string[];
  tokens: Token[];
}

export type Role =
  | "ROLE_UNSPECIFIED"
  | "ROLE_CLIENT"
  | "ROLE_OBSERVER"
  | "ROLE_POLICY_ADMIN"
  | "ROLE_CLUSTER_ADMIN";

export interface Token {
  id: string;
  added_unix_s: number;
}

export interface ChangeAccessRequest {
  enabled?: boolean;
  set_principal?: SetPrincipal;
  remove_principal?: string;
  add_token?: AddToken;
  revoke_token?: string;
}

export interface SetPrincipal {
  name: string;
  roles: Role[];
  targets?: NameList;
  tenants?: NameList;
  bound_tenant?: string;
  certificates?: NameList;
}

export interface NameList {
  names: string[];
}

export interface AddToken {
  principal: string;
  sha256: string;
}

export interface ChangeAccessResponse {
  changed: boolean;
  nodes_behind: number[];
}

export interface GetQuotaRequest {
  target: string;
  tenant: string;
  priority: string;
  labels: Record<string, string>;
}

export interface GetQuotaResponse {
  tier: string;
  terms?: Terms;
  limits: LimitLeft[];
  policy_version: number;
}

export interface Terms {
  tier: string;
  caps: Record<string, number>;
}

export interface LimitLeft {
  name: string;
  dimension: string;
  kind: ScopedKind;
  extent?: Extent;
  value: string;
  enforce: boolean;
  cap: number;
  used: number;
  remaining: number;
  resets_in_us?: number;
}

export interface UpdateTenantRequest {
  target: string;
  tenant: string;
  tier?: string;
  caps: Record<string, number>;
  remove_caps: string[];
  reset: string[];
  reset_all: boolean;
  labels: Record<string, string>;
}

export interface UpdateTenantResponse {
  terms?: Terms;
}

export interface ReadLedgerRequest {
  target: string;
  page_size: number;
  page_token: string;
}

export interface ReadLedgerResponse {
  rows: LedgerRow[];
  next_page_token: string;
  takes: number;
}

export interface LedgerRow {
  tenant: string;
  value: string;
  calls: number;
  settled_pico_usd: string;
  estimated_pico_usd: string;
}

export interface TakeLedgerRequest {
  target: string;
  number: number;
  rows: LedgerRow[];
}

export interface TakeLedgerResponse {
  already: boolean;
}

export interface Grant {
  shard: number;
  index: number;
  offset: number;
}

export interface AdmitRequest {
  target: string;
  tenant: string;
  priority: string;
  admission_id: string;
  attempt: number;
  ask: number;
  cost: Record<string, number>;
  cost_max: Record<string, number>;
  labels: Record<string, string>;
  deadline_us: number;
  dry_run: boolean;
  wake: boolean;
  answer_within_us: number;
}

export interface AdmitResponse {
  admitted?: Admitted;
  deferred?: Deferred;
  rejected?: Rejected;
  policy_version: number;
  home_within_us: number;
}

export interface Admitted {
  start_in_us: number;
  reply_window_us: number;
  grant?: Grant;
  charged: Record<string, number>;
  confirm_after_us: number;
  extend_every_us: number;
  would_hold: string;
}

export interface Deferred {
  retry_in_us: number;
  earliest_in_us: number;
  place: number;
  limit: string;
  place_until_us: number;
  own_limit?: Extent;
}

export interface Extent {
  each: string;
  only: string;
  room_in_us?: number;
  dimension: string;
}

export type RejectReason =
  | "REJECT_REASON_UNSPECIFIED"
  | "REJECT_REASON_NEVER_FITS"
  | "REJECT_REASON_QUEUE_FULL"
  | "REJECT_REASON_DEADLINE"
  | "REJECT_REASON_ID_CONFLICT"
  | "REJECT_REASON_STALE"
  | "REJECT_REASON_TENANT_QUEUE_FULL";

export type QueueFullCause =
  | "QUEUE_FULL_CAUSE_UNSPECIFIED"
  | "QUEUE_FULL_CAUSE_QUEUE_MAX"
  | "QUEUE_FULL_CAUSE_SHED"
  | "QUEUE_FULL_CAUSE_ACCOUNTS_FULL"
  | "QUEUE_FULL_CAUSE_MODELS_FULL";

export interface Rejected {
  reason: RejectReason;
  limit: string;
  message: string;
  cap: number;
  cost: number;
  earliest_in_us: number;
  cause: QueueFullCause;
  own_limit?: Extent;
}

export type CallOutcome =
  | "CALL_OUTCOME_UNSPECIFIED"
  | "CALL_OUTCOME_OK"
  | "CALL_OUTCOME_THROTTLED"
  | "CALL_OUTCOME_FAILED"
  | "CALL_OUTCOME_NOT_SENT";

export interface ReleaseRequest {
  target: string;
  grant?: Grant;
  actual: Record<string, number>;
  outcome: CallOutcome;
  retry_after_us: number;
  throttled_dimension: string;
  sent_late_us: number;
  response?: ProviderResponse;
}

export interface ProviderResponse {
  status: number;
  headers_after_us: number;
  headers: Record<string, string>;
  error: string;
  usage: string;
  partial: boolean;
}

export type Verdict =
  | "VERDICT_UNSPECIFIED"
  | "VERDICT_OK"
  | "VERDICT_FAILED"
  | "VERDICT_THROTTLED"
  | "VERDICT_OVERLOADED"
  | "VERDICT_EXHAUSTED"
  | "VERDICT_TOO_LARGE";

export type ReleaseStatus =
  | "RELEASE_STATUS_UNSPECIFIED"
  | "RELEASE_STATUS_APPLIED"
  | "RELEASE_STATUS_ALREADY"
  | "RELEASE_STATUS_EXPIRED"
  | "RELEASE_STATUS_UNKNOWN";

export interface ReleaseResponse {
  status: ReleaseStatus;
  price_pico_usd?: number;
  verdict: Verdict;
  retry_in_us: number;
}

export interface CancelRequest {
  target: string;
  tenant: string;
  admission_id: string;
  attempt: number;
  ask: number;
}

export type CancelStatus =
  | "CANCEL_STATUS_UNSPECIFIED"
  | "CANCEL_STATUS_PLACE_DROPPED"
  | "CANCEL_STATUS_GRANT_REFUNDED"
  | "CANCEL_STATUS_NOTHING"
  | "CANCEL_STATUS_STALE";

export interface CancelResponse {
  status: CancelStatus;
}

export interface ExtendRequest {
  target: string;
  grant?: Grant;
  sent_late_us: number;
}

export type ExtendStatus =
  | "EXTEND_STATUS_UNSPECIFIED"
  | "EXTEND_STATUS_EXTENDED"
  | "EXTEND_STATUS_ENDED"
  | "EXTEND_STATUS_UNKNOWN";

export interface ExtendResponse {
  status: ExtendStatus;
  expires_in_us: number;
}

export interface ReportRequest {
  calls: UngatedCall[];
}

export interface UngatedCall {
  target: string;
  tenant: string;
  priority: string;
  admission_id: string;
  attempt: number;
  actual: Record<string, number>;
  age_us: number;
  labels: Record<string, string>;
}

export type ReportStatus =
  | "REPORT_STATUS_UNSPECIFIED"
  | "REPORT_STATUS_CHARGED"
  | "REPORT_STATUS_SETTLED"
  | "REPORT_STATUS_ALREADY"
  | "REPORT_STATUS_DROPPED";

export interface ReportResponse {
  statuses: ReportStatus[];
}

export interface ReadAuditRequest {
  before: number;
  page_size: number;
}

export interface ReadAuditResponse {
  records: AuditRecord[];
}

export interface AuditRecord {
  number: number;
  node_id: number;
  at_unix_us: number;
  who: string;
  what: string;
  before: string;
  after: string;
}

export type RoutesRequest = Record<string, never>;

export interface RoutesResponse {
  cluster_id: string;
  shards: number;
  nodes: NodeAddress[];
  routes: ShardRoute[];
  drawn_id: string;
  restored_at_ms: number;
}

export interface NodeAddress {
  node_id: number;
  address: string;
  region: string;
}

export interface ShardRoute {
  shard: number;
  leader: number;
  term: number;
}

export interface StatusRequest {
  local: boolean;
}

export interface StatusResponse {
  cluster_id: string;
  shards: number;
  nodes: NodeStatus[];
}

export interface NodeStatus {
  node_id: number;
  address: string;
  peer_address: string;
  reachable: boolean;
  version: string;
  commit: string;
  uptime_us: number;
  groups: GroupStatus[];
  drained: boolean;
  refused_by: number[];
  newest_rules: number;
  feature_level: number;
  feature_level_max: number;
  unreachable_from: number[];
  cannot_reach: number[];
  certificate_expires_unix_s?: number;
  authority_expires_unix_s?: number;
}

export type GroupRole =
  | "GROUP_ROLE_UNSPECIFIED"
  | "GROUP_ROLE_LEADER"
  | "GROUP_ROLE_FOLLOWER"
  | "GROUP_ROLE_CANDIDATE"
  | "GROUP_ROLE_LEARNER";

export interface GroupStatus {
  shard: number;
  role: GroupRole;
  leader: number;
  term: number;
  last_log_index: number;
  applied_index: number;
  snapshot_index: number;
  purged_index: number;
  voters: number[];
  digest: string;
  targets: number;
  rules: number;
}

export interface TransferRequest {
  shard: number;
  to: number;
}

export type TransferResponse = Record<string, never>;

export interface DrainRequest {
  node_id: number;
}

export type DrainResponse = Record<string, never>;

export interface UndrainRequest {
  node_id: number;
}

export type UndrainResponse = Record<string, never>;

export interface ReadHistoryRequest {
  target: string;
  tenant: string;
  priority: string;
  from_unix_s: number;
  to_unix_s: number;
  step_s: number;
  by: HistoryBy;
}

export type HistoryBy =
  | "HISTORY_BY_UNSPECIFIED"
  | "HISTORY_BY_TENANT"
  | "HISTORY_BY_PRIORITY";

export interface ReadHistoryResponse {
  node_id: number;
  points: HistoryPoint[];
  oldest_unix_s: number;
  trouble: string;
  recorded: TimeSpan[];
}

export interface TimeSpan {
  from_unix_s: number;
  to_unix_s: number;
}

export interface HistoryPoint {
  start_unix_s: number;
  tenant: string;
  priority: string;
  admitted: number;
  deferred: number;
  rejected: number;
  throttled: number;
  ungated: number;
  charged: Record<string, number>;
  corrected: Record<string, number>;
  starts?: Starts;
  would_hold: number;
  waits?: Waits;
}

export interface Waits {
  p50_us: number;
  p95_us: number;
  buckets: Record<string, number>;
}

export interface Starts {
  block: number;
  home: number;
  alone: number;
}

export interface ClusterHistory {
  points: HistoryPoint[];
  oldest_unix_s: number;
  missing_nodes: number[];
  troubled_nodes: TroubledNode[];
  gaps: TimeSpan[];
  now_unix_s: number;
}

export interface ReadSharesRequest {
  target: string;
  from_unix_s: number;
  to_unix_s: number;
  top: number;
}

export interface Shares {
  priorities: Share[];
  tenants: Share[];
  tenant_count: number;
  dimension: string;
  missing_nodes: number[];
}

export interface Share {
  name: string;
  weight?: number;
  got_ppm: number;
  owed_ppm: number;
  is_backlogged: boolean;
  used: number;
  admitted: number;
}

export type ReplayPoliciesRequest = Record<string, never>;

export interface ReplayPoliciesResponse {
  targets: ReplayResponse[];
}

export interface TroubledNode {
  node_id: number;
  trouble: string;
}

export interface ExportPolicyRequest {
  target: string;
  version?: number;
}

export interface ApplyPoliciesRequest {
  dry_run: boolean;
  expected_version?: number;
}

export interface ApplyPoliciesResponse {
  targets: AppliedPolicy[];
}

export interface AppliedPolicy {
  target: string;
  version: number;
  changed: boolean;
  changes: PolicyChange[];
  warnings: string[];
}

export interface PolicyChange {
  key: string;
  before?: string;
  after?: string;
  is_default: boolean;
}

export interface Membership {
  feature_level: number;
  version: number;
  members: Member[];
  settings?: PlacementSettings;
  catalog?: GroupPlacement;
  shards: GroupPlacement[];
  settled: boolean;
}

export type MemberState =
  | "MEMBER_STATE_UNSPECIFIED"
  | "MEMBER_STATE_INVITED"
  | "MEMBER_STATE_ACTIVE"
  | "MEMBER_STATE_LEAVING";

export interface Member {
  node_id: number;
  state: MemberState;
  address: string;
  peer_address: string;
  admin_address: string;
  zone: string;
  region: string;
  edge: boolean;
  reachable: boolean;
  feature_level_max: number;
  replaces: number;
  unreachable_from: number[];
}

export interface PlacementSettings {
  replicas?: number;
  moves?: number;
  move_mib_per_s?: number;
  invitation_only?: boolean;
}

export interface GroupPlacement {
  voters: number[];
  moving_to: number[];
  wanted: number[];
  leader: number;
  wanted_leader: number;
  home?: ShardHome;
}

export interface ShardHome {
  place: string;
  pool: string;
  source: HomeSource;
}

export type HomeSource =
  | "HOME_SOURCE_UNSPECIFIED"
  | "HOME_SOURCE_DEMAND"
  | "HOME_SOURCE_POLICY"
  | "HOME_SOURCE_OPERATOR";

export type ListMembersRequest = Record<string, never>;

export interface ListMembersResponse {
  membership?: Membership;
}

export interface AddMemberRequest {
  node_id: number;
}

export interface AddMemberResponse {
  membership?: Membership;
}

export interface RemoveMemberRequest {
  node_id: number;
  force: boolean;
}

export interface RemoveMemberResponse {
  membership?: Membership;
}

export interface ReplaceMemberRequest {
  node_id: number;
  successor: number;
  force: boolean;
}

export interface ReplaceMemberResponse {
  membership?: Membership;
}

export interface SetPlacementRequest {
  settings?: PlacementSettings;
}

export interface SetPlacementResponse {
  membership?: Membership;
}

export interface SetHomeRequest {
  pool: string;
  place: string;
}

export interface SetHomeResponse {
  membership?: Membership;
}

export interface UpgradeRequest {
  lost: number[];
}

export interface UpgradeResponse {
  membership?: Membership;
}

export interface Coverage {
  shards: number[];
  missing_shards: number[];
  age_us: number;
}

export interface ReadOverviewRequest {
  search: string;
  condition: Condition;
  order: OverviewOrder;
  offset: number;
  page_size: number;
}

export type Condition =
  | "CONDITION_UNSPECIFIED"
  | "CONDITION_HELD"
  | "CONDITION_THROTTLED"
  | "CONDITION_AT_CAP"
  | "CONDITION_ACTIVE"
  | "CONDITION_IDLE";

export type OverviewOrder =
  | "OVERVIEW_ORDER_UNSPECIFIED"
  | "OVERVIEW_ORDER_NAME"
  | "OVERVIEW_ORDER_USE"
  | "OVERVIEW_ORDER_WAITING"
  | "OVERVIEW_ORDER_SPEND";

export interface ReadOverviewResponse {
  targets: TargetSummary[];
  matching: number;
  totals?: OverviewTotals;
  coverage?: Coverage;
}

export interface OverviewTotals {
  targets: number;
  held: number;
  throttled: number;
  at_cap: number;
  active: number;
  idle: number;
  waiting: number;
  rates?: Rates;
}

export interface TargetSummary {
  name: string;
  condition: Condition;
  fullest?: FullestLimit;
  waiting: number;
  running: number;
  held_for_us: number;
  rates?: Rates;
  is_priced: boolean;
}

export interface FullestLimit {
  name: string;
  dimension: string;
  used: number;
  cap: number;
  per_us: number;
  calendar: CalendarUnit;
  models: string[];
}

export interface Rates {
  admitted_per_minute: number;
  rejected_per_minute: number;
  throttled_per_minute: number;
  micro_usd_per_hour: number;
}

export interface ReadTenantRequest {
  tenant: string;
  search: string;
  offset: number;
  page_size: number;
}

export interface ReadTenantResponse {
  tenant: string;
  targets: TenantInTarget[];
  matching: number;
  coverage?: Coverage;
}

export interface TenantInTarget {
  target: string;
  quota?: GetQuotaResponse;
  periods: Period[];
  tiers: string[];
  queues: TenantQueue[];
  is_known: boolean;
}

export interface Period {
  per_us: number;
  calendar: CalendarUnit;
  zone: string;
}

export interface TenantQueue {
  priority: string;
  waiting: number;
  blocked: number;
  running: number;
}

export interface ReadBudgetsRequest {
  target: string;
  page_size: number;
}

export interface ReadBudgetsResponse {
  budgets: BudgetForecast[];
  at_risk: number;
  in_use: number;
  coverage?: Coverage;
}

export interface BudgetForecast {
  target: string;
  limit: string;
  tenant: string;
  value: string;
  cap_micro_usd: number;
  used_micro_usd: number;
  forecast_micro_usd: number;
  runs_out_in_us: number;
  resets_in_us: number;
  enforce: boolean;
}

export interface ReplayRequest {
  target: string;
  policy?: Policy;
}

export interface ReplayResponse {
  target: string;
  version: number;
  calls: number;
  span_us: number;
  observed?: ReplayResult;
  current?: ReplayResult;
  proposed?: ReplayResult;
  notes: string[];
}

export interface ReplayResult {
  all?: ReplayedCalls;
  priorities: ReplayedCalls[];
  tenants: ReplayedCalls[];
  limits: ReplayedLimit[];
  used: Record<string, number>;
}

export interface ReplayedCalls {
  name: string;
  calls: number;
  admitted: number;
  rejected: number;
  given_up: number;
  waiting: number;
  deferred: number;
  wait_p50_us: number;
  wait_p95_us: number;
  limit: string;
}

export interface ReplayedLimit {
  name: string;
  dimension: string;
  cap: number;
  peak: number;
  held: number;
}

export interface ReadSpendRequest {
  from_day: string;
  to_day: string;
  target: string;
  tenant: string;
  model: string;
  by: SpendBy;
  offset: number;
  page_size: number;
}

export type SpendBy =
  | "SPEND_BY_UNSPECIFIED"
  | "SPEND_BY_TENANT"
  | "SPEND_BY_MODEL"
  | "SPEND_BY_TARGET"
  | "SPEND_BY_DAY";

export interface ReadSpendResponse {
  rows: SpendRow[];
  matching: number;
  micro_usd: number;
  calls: number;
  oldest_day: string;
  missing_nodes: number[];
}

export interface SpendRow {
  day: string;
  target: string;
  tenant: string;
  model: string;
  micro_usd: number;
  calls: number;
}

export interface Policy {
  limits: Limit[];
  priorities: Priority[];
  tenant_weights: Record<string, number>;
  default_tenant_weight: number;
  reply_window_us?: number;
  send_spread_us?: number;
  horizon_us: number;
  headroom: Headroom;
  estimate: Estimate;
  rejected_counts: RejectedCounts;
  estimate_sigmas_milli?: number;
  hold_max_us?: number;
  blocks: Blocks;
  alone_for_us?: number;
  home?: string;
  scoped_limits: ScopedLimit[];
  tiers: Record<string, Names>;
  queue_max?: number;
  when_full: WhenFull;
  prices: Record<string, LabelPrices>;
  strict_priorities: StrictPriority[];
  provider?: string;
  share: number;
  slow_after_us?: number;
  provider_limits: ProviderLimit[];
}

export interface ProviderLimit {
  name: string;
  dimension: string;
  per_us: number;
  cap?: number;
  start_cap?: number;
  min_cap?: number;
  window: ProviderWindow;
  only: Record<string, Names>;
  provider_counts: ProviderCounts;
}

export type ProviderWindow =
  | "PROVIDER_WINDOW_UNSPECIFIED"
  | "PROVIDER_WINDOW_SLIDING"
  | "PROVIDER_WINDOW_BUCKET"
  | "PROVIDER_WINDOW_FIXED";

export interface Names {
  names: string[];
}

export interface LabelPrices {
  values: Record<string, UnitPrices>;
}

export interface UnitPrices {
  pico_usd: Record<string, number>;
}

export type WhenFull =
  | "WHEN_FULL_UNSPECIFIED"
  | "WHEN_FULL_REFUSE"
  | "WHEN_FULL_DROP_OLDEST"
  | "WHEN_FULL_SHED_LOWEST";

export interface ScopedLimit {
  name: string;
  dimension: string;
  cap: number;
  kind: ScopedKind;
  per_us?: number;
  calendar: CalendarUnit;
  zone?: string;
  ttl_us?: number;
  each?: string;
  only: Record<string, Names>;
  caps: Record<string, number>;
  tier_caps: Record<string, number>;
  queue_max?: number;
  enforce?: boolean;
  enforced_by: EnforcedBy;
  burst_us?: number;
  initial_use: InitialUse;
  provider_counts: ProviderCounts;
}

export type ScopedKind =
  | "SCOPED_KIND_UNSPECIFIED"
  | "SCOPED_KIND_SLIDING"
  | "SCOPED_KIND_BUCKET"
  | "SCOPED_KIND_FIXED"
  | "SCOPED_KIND_SLOTS";

export type CalendarUnit =
  | "CALENDAR_UNIT_UNSPECIFIED"
  | "CALENDAR_UNIT_DAY"
  | "CALENDAR_UNIT_MONTH";

export interface Limit {
  name: string;
  dimension: string;
  cap: number;
  per_us: number;
  kind: LimitKind;
  enforced_by: EnforcedBy;
  burst_us?: number;
  initial_use: InitialUse;
  provider_counts: ProviderCounts;
}

export type LimitKind =
  | "LIMIT_KIND_UNSPECIFIED"
  | "LIMIT_KIND_SLIDING"
  | "LIMIT_KIND_BUCKET";

export type EnforcedBy =
  | "ENFORCED_BY_UNSPECIFIED"
  | "ENFORCED_BY_PROVIDER"
  | "ENFORCED_BY_US";

export type ProviderCounts =
  | "PROVIDER_COUNTS_UNSPECIFIED"
  | "PROVIDER_COUNTS_USE"
  | "PROVIDER_COUNTS_RESERVATION";

export type InitialUse =
  | "INITIAL_USE_UNSPECIFIED"
  | "INITIAL_USE_FULL"
  | "INITIAL_USE_EMPTY";

export type Headroom =
  | "HEADROOM_UNSPECIFIED"
  | "HEADROOM_AUTO"
  | "HEADROOM_ON"
  | "HEADROOM_OFF";

export type Estimate =
  | "ESTIMATE_UNSPECIFIED"
  | "ESTIMATE_LEARNED"
  | "ESTIMATE_RESERVE";

export type RejectedCounts =
  | "REJECTED_COUNTS_UNSPECIFIED"
  | "REJECTED_COUNTS_YES"
  | "REJECTED_COUNTS_NO";

export type Blocks =
  | "BLOCKS_UNSPECIFIED"
  | "BLOCKS_ON"
  | "BLOCKS_OFF";

export interface Priority {
  name: string;
  weight: number;
}

export interface StrictPriority {
  starvation_limit?: number;
}

export interface PutTargetRequest {
  target: string;
  policy?: Policy;
  expected_version?: number;
}

export interface PutTargetResponse {
  version: number;
  changed: boolean;
}

export interface GetTargetRequest {
  target: string;
}

export interface GetTargetResponse {
  target?: Target;
}

export interface ListTargetsRequest {
  page_size: number;
  page_token: string;
}

export interface ListTargetsResponse {
  targets: Target[];
  shards: number[];
  next_page_token: string;
}

export interface Target {
  name: string;
  version: number;
  policy?: Policy;
  shard: number;
  limits: LimitUse[];
  priorities: PriorityUse[];
  tenants: number;
  grants: number;
  waiting: number;
  held_for_us: number;
  returns_percent?: number;
  reply_window_us: number;
  reply_window_max_us: number;
  loans: Loan[];
  accounts?: Accounts;
  provider_accounts: ProviderAccount[];
}

export interface ProviderAccount {
  provider: string;
  models: string[];
  limits: FollowedLimit[];
  binding: string;
  waiting: number;
  pace_percent: number;
  hold: HoldCause;
  held_for_us: number;
  probe_in_us: number;
  reporters: number;
  outvoted_for_us: number;
  silent_for_us?: number;
}

export type HoldCause =
  | "HOLD_CAUSE_UNSPECIFIED"
  | "HOLD_CAUSE_RETRY_AFTER"
  | "HOLD_CAUSE_EXHAUSTED"
  | "HOLD_CAUSE_UNPAID";

export interface FollowedLimit {
  name: string;
  dimension: string;
  per_us: number;
  window: ProviderWindow;
  reported?: number;
  outside: number;
  found: number;
  cap: number;
  pace: number;
  used: number;
  bound: Bound;
}

export type Bound =
  | "BOUND_UNSPECIFIED"
  | "BOUND_POLICY"
  | "BOUND_REPORTED"
  | "BOUND_OUTSIDE"
  | "BOUND_SEARCH"
  | "BOUND_BACKOFF";

export interface Accounts {
  limits: ScopedUse[];
  accounts: number;
  blocked: number;
  tenants_with_terms: number;
  shed: number;
  ledger_rows: number;
  ledger_overflow_calls: number;
  booked_pico_usd: string;
}

export interface ScopedUse {
  name: string;
  cap: number;
  used?: number;
  resets_in_us?: number;
  held_for_us: number;
  held: number;
  would_hold: number;
  would_hold_tenants: TenantCalls[];
}

export interface TenantCalls {
  tenant: string;
  calls: number;
}

export interface Loan {
  node_id: number;
  start: number;
  region: string;
  size: Record<string, number>;
  counts: number[];
  silent_for_us: number;
  alone: boolean;
  ends_in_us: number;
}

export interface LimitUse {
  name: string;
  used: number;
  cap: number;
  guard_us: number;
  lent: number;
}

export interface PriorityUse {
  name: string;
  waiting: number;
  admitted: number;
  deferred: number;
  rejected: number;
  throttled: number;
  served_ns: number;
  here: number;
  late: number;
  late_unnamed: number;
}

export interface DeleteTargetRequest {
  target: string;
  expected_version?: number;
}

export type DeleteTargetResponse = Record<string, never>;

export interface ResumeTargetRequest {
  target: string;
}

export interface ResumeTargetResponse {
  held_for_us: number;
}

export interface ListVersionsRequest {
  target: string;
}

export interface ListVersionsResponse {
  versions: PolicyVersion[];
}

export interface PolicyVersion {
  version: number;
  policy?: Policy;
  put_by: string;
  age_us: number;
}

export interface ExplainRequest {
  target: string;
  tenant: string;
  priority: string;
  cost: Record<string, number>;
  cost_max: Record<string, number>;
  admission_id: string;
  labels: Record<string, string>;
}

export interface ExplainResponse {
  answer?: AdmitResponse;
  waits: boolean;
  held_for_us: number;
  limits: LimitAhead[];
  priorities: PriorityAhead[];
  known?: KnownCall;
  returns_percent?: number;
  scoped_limits: LimitAhead[];
}

export interface KnownCall {
  attempt: number;
  ask: number;
  holds: Holding;
  grant?: Grant;
}

export type Holding =
  | "HOLDING_UNSPECIFIED"
  | "HOLDING_NOTHING"
  | "HOLDING_PLACE"
  | "HOLDING_GRANT"
  | "HOLDING_ENDED_GRANT"
  | "HOLDING_CHARGE";

export interface LimitAhead {
  name: string;
  dimension: string;
  cap: number;
  used: number;
  ahead: number;
  cost: number;
  earliest_in_us: number;
  lent: number;
}

export interface PriorityAhead {
  name: string;
  waiting: number;
  ahead: number;
  share_ns: number;
  here: number;
  ahead_here: number;
}
