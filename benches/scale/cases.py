"""The table of cases. Each begins with the first cell of its row in docs/reference/bounds.md."""

from dataclasses import dataclass

import inputs
import loads
from inputs import Input, body, in_call, in_policy, in_query, limits, names, report
from loads import Load
from node import MEMORY_MIB, call, limit, policy
from usage import KIB, MIB

GIB = 1024 * MIB


@dataclass(frozen=True)
class Size:
    """A bound of one input. `says` is a pattern for the refusal."""

    row: str
    bound: int
    send: Input
    says: str


@dataclass(frozen=True)
class Count:
    """A bound of what a node holds. `says` is a pattern for the refusal, or for what has given way.

    The cap on memory is about twice what the node needs.
    """

    row: str
    bound: int
    load: Load
    says: str
    memory_mib: int = MEMORY_MIB


@dataclass(frozen=True)
class Excess:
    """An input that is far too large for a parser."""

    name: str
    size: int
    send: Input
    says: str
    memory_mib: int = MEMORY_MIB


SIZES = [
    Size("A name", 128, in_call(lambda n: {"tenant": "x" * n}), "tenant.*128"),
    Size("A name", 128, lambda node, n: node.apply(policy("x" * n)), "name.*128"),
    Size("A name", 128, in_call(lambda n: {"labels": {"model": "x" * n}}), "labels.*128"),
    Size("A call's id", 128, in_call(lambda n: {"id": "x" * n}), "id.*128"),
    Size("Labels of a call", 8, in_call(lambda n: {"labels": dict.fromkeys(names(n), "x")}), "labels.*8"),
    Size("Labels of a routed call", 7, inputs.routed(lambda n: {"labels": dict.fromkeys(names(n), "x")}), "labels.*7"),
    Size(
        "Upstreams that a call lists or avoids", 16, inputs.routed(lambda n: {"upstreams": names(n)}), "upstreams.*16"
    ),
    Size("Upstreams that a call lists or avoids", 16, inputs.routed(lambda n: {"avoid": names(n)}), "avoid.*16"),
    Size("Dimensions", 8, inputs.cost_dimensions, "cost.*8"),
    Size("Dimensions", 8, in_policy(lambda n: {"limit": [limit(dimension=it) for it in names(n)]}), "8 dim"),
    Size("Units of a cost or a cap", 2**46, inputs.cost_units, "cost.*at most 70368744177664"),
    Size("Units of a cost or a cap", 2**46, in_policy(lambda n: {"limit": [limit(cap=n)]}), "cap.*70368744177664"),
    Size("An amount in an adjustment", 10**13, inputs.top_up_units, "add.*at most 10000000000000"),
    Size("Caps for members in one update", 1_000, inputs.member_caps, "value_caps.*at most 1000"),
    Size("A long poll", 120_000, in_call(lambda n: {"wait_ms": n}), "wait_ms.*120"),
    Size("Calls in a report", 256, lambda node, n: node.post("/v1/report", report(n)), "calls.*256"),
    Size("Limits", 32, in_policy(limits), "limit.*32"),
    Size("Scoped limits", 128, in_policy(lambda n: limits(n, each="tenant")), "limit.*128"),
    Size("Limits that follow the provider", 128, in_policy(inputs.followed_limits), "limit.*128"),
    Size("Upstreams", 32, in_policy(inputs.upstreams), "upstream.*32"),
    Size(
        "`spill_after` and `affinity_wait`",
        24,
        in_policy(lambda n: inputs.upstreams(1, spill_after=f"{n}h")),
        "spill_after.*up to 1d",
    ),
    Size(
        "`spill_after` and `affinity_wait`",
        24,
        in_policy(lambda n: {**inputs.upstreams(1), "affinity_wait": f"{n}h"}),
        "affinity_wait.*up to 1d",
    ),
    Size("A limit's period", 31, in_policy(lambda n: {"limit": [limit(per=f"{n}d")]}), "per.*31"),
    Size("Priorities", 8, in_policy(lambda n: {"priority": [{"name": it, "weight": 1} for it in names(n)]}), "8 prio"),
    Size("A weight", 10_000, in_policy(lambda n: {"tenant_weights": {"acme": n}}), "weight.*10000"),
    Size("Tenants with a weight", 10_000, in_policy(lambda n: {"tenant_weights": dict.fromkeys(names(n), 1)}), "10000"),
    Size("Tiers", 64, in_policy(lambda n: {"tiers": {it: [] for it in names(n)}}), "tiers.*64"),
    Size("Tenants in tiers", 10_000, in_policy(lambda n: {"tiers": {"paid": names(n)}}), "tiers.*10000"),
    Size(
        "Exceptions in `caps`",
        10_000,
        in_policy(lambda n: limits(1, each="tenant", caps=dict.fromkeys(names(n), 1))),
        "caps.*10000",
    ),
    Size(
        "Values with prices or aliases",
        8_192,
        in_policy(lambda n: {"prices": {"model": {it: {"requests": 1} for it in names(n)}}}),
        "prices.*8192",
    ),
    Size("Targets in a file over HTTP", 1_000, inputs.file_of_targets("/v1/policy?dry_run=true"), "1 to 1000"),
    Size("Tables in a file over HTTP", 100_000, inputs.openings, "100000 dots.*split the file"),
    Size("A file for `weir ctl`", 256 * MIB, inputs.policy_file, "policy.toml.*268435456 bytes"),
    Size("Targets in a replay", 16, inputs.what_if, "1 to 16"),
    Size("A body or a gRPC message", 64 * KIB, body("/v1/admit", call()), "65536"),
    Size("A body or a gRPC message", 64 * KIB, inputs.grpc_call, "65536"),
    Size("A report's body, or a frame", 256 * KIB, body("/v1/report", report(1)), "262144"),
    Size("A report's body, or a frame", 256 * KIB, inputs.frame_bytes, "262144"),
    Size("Operations in a frame", 256, inputs.frame_operations, "operations.*256"),
    Size("A policy over gRPC", 2 * MIB, inputs.grpc_policy, "2097152"),
    Size("A policy over HTTP", 4 * MIB, body("/v1/policy", policy("large")), "4194304"),
    Size("Nesting of JSON", 32, inputs.nested_json, "32 levels"),
    Size("The head of an HTTP request", 64 * KIB, inputs.head_bytes, "65536"),
    Size("Headers over HTTP/1.1", 200, inputs.head_lines, "200 headers"),
    Size("Steps of a history", 1_440, inputs.history_steps, "step_s.*1440 steps"),
    Size("Days of spend", 400, inputs.spend_days, "from_day.*399 days before"),
    Size("Tenants in shares", 100, in_query("/v1/shares?target=open&from_unix_s=60&to_unix_s=120&top={}"), "top.*100"),
    Size("Rows in a page", 1_000, in_query("/v1/spend?page_size={}"), "page_size.*1000"),
    Size("Rows in a page", 200, in_query("/v1/overview?page_size={}"), "page_size.*200"),
    Size("Rows in a page", 100, in_query("/v1/tenant?tenant=acme&page_size={}"), "page_size.*100"),
    Size("Shards", 256, inputs.shards, "shards.*1 to 256"),
    Size("Entries in a principal's list", 64, inputs.principal_targets, "targets.*64"),
]

COUNTS = [
    Count("Targets of a shard", 10_000, loads.TARGETS, "10000 targets.*another pool", 512),
    Count("Waiting calls", 100_000, loads.WAITING, "QUEUE_FULL.*ask again"),
    Count("Waiting calls of a tenant", 10_000, loads.WAITING_OF_ONE_TENANT, "this tenant.*10000.*ask again"),
    Count("Calls that wait for their own accounts", 50_000, loads.BLOCKED, "QUEUE_FULL.*ask again"),
    Count("Idle tenants", 100_000, loads.IDLE_TENANTS, "^100000 tenants"),
    Count("Accounts", 1_048_576, loads.ACCOUNTS, "1048576.*more targets.*ACCOUNTS_FULL", 768),
    Count("Tenants with terms", 250_000, loads.TERMS, "250000 tenants.*remove", 384),
    Count("Caps for single members", 10_000, loads.MEMBER_CAPS, "10000 caps.*remove some"),
    Count("Tenants, members or adjustments in a page", 1_000, loads.LISTED_TENANTS, "^1000 tenants, and a token"),
    Count("Rows of a ledger", 100_000, loads.LEDGER_ROWS, "^100001 rows, 1 without a model", 384),
    Count("Models that are followed", 128, loads.MODELS, "check the labels"),
    Count("Versions of a policy", 16, loads.VERSIONS, "16 versions are kept, from version 2 on"),
    Count("Long polls", 65_536, loads.LONG_POLLS, "OVERLOADED.*long polls.*ask another", 1024),
    Count("Members", 64, loads.MEMBERS, "64 members.*weir ctl member remove"),
    Count("Tokens of a principal", 8, loads.TOKENS, "8 tokens: revoke one"),
]

EXCESSES = [
    Excess("body", GIB, inputs.chunked("/v1/admit"), "65536"),
    Excess("policy body", GIB, inputs.chunked("/v1/policy"), "4194304"),
    Excess("head", 64 * MIB, inputs.head_bytes, "65536"),
    Excess("nesting", 10_000, inputs.nested_json, "32 levels"),
    Excess("gRPC message", 256 * MIB, inputs.grpc_call, "65536"),
    Excess("gRPC frame", 256 * MIB, inputs.frame_bytes, "262144"),
    Excess("policy file", 64 * GIB, inputs.policy_file, "policy.toml.*268435456 bytes"),
    Excess("tables in a policy", 4 * MIB, inputs.repeated("{a=1},"), "100000 dots"),
    Excess("numbers in a policy", 4 * MIB, inputs.repeated("1,"), "line 3.*too many entries", 100),
    Excess("syntax errors in a policy", 4 * MIB, inputs.repeated("a\n"), "line 4, column 1", 100),
]

REQUEST_TESTS, GATEWAY_TESTS = "node/gateway/src/request/tests/mod.rs", "node/gateway/tests/test_bounds.py"
ROUTING_TESTS = "node/gateway/tests/test_routing.py"

# Bounds that take minutes, several machines, a stalled leader or a gateway to reach, and the test of each.
ELSEWHERE = {
    "Entries of one list or inline table in a TOML file": (
        "node/text/src/toml_screen.rs",
        "a_broken_text_is_refused_with_its_place",
    ),
    "Remembered calls": (
        "admission/tests/it/pitfalls/memory.rs",
        "a_long_call_is_settled_after_any_number_of_short_ones",
    ),
    "Open bookings": (
        "admission/tests/it/pitfalls/bookings.rs",
        "beyond_the_bound_the_oldest_booking_is_final_and_its_call_is_not_booked_again",
    ),
    "Remembered reports": (
        "admission/tests/it/pitfalls/bookings.rs",
        "beyond_the_bound_only_the_oldest_report_is_forgotten",
    ),
    "Responses that a client keeps for those calls": (
        "client/src/outage/ungated/tests.rs",
        "responses_beyond_their_bound_keep_only_their_status",
    ),
    "Releases that a client [keeps in an outage](outages.md#releases-in-an-outage)": (
        "client/src/outage/kept.rs",
        "the_count_and_the_bytes_are_bounded",
    ),
    "Releases that a node keeps for proxies": ("node/src/delegate/kept.rs", "kept_releases_are_bounded_by_their_size"),
    "Adjustments": (
        "admission/tests/it/pitfalls/isolation.rs",
        "adjustments_have_a_reserve_and_none_is_forgotten_early",
    ),
    "Requests to the webhook": (
        "node/tests/it/http/notices.rs",
        "each_notice_arrives_under_one_id_and_none_holds_up_another",
    ),
    "Last refusals": ("node/src/shards/refusals.rs", "a_principal_that_invents_names_displaces_only_its_own"),
    "Labels in the spend": ("node/history/src/tests/spend.rs", "a_tenant_with_many_labels_loses_only_its_own"),
    "Different search queries in one answer": (
        "client/tests/it/scanning.rs",
        "more_queries_than_are_counted_make_a_call_partial",
    ),
    "Branches with a loan": ("admission/tests/it/branch.rs", "loans_are_bounded"),
    "Connections": ("node/net/src/listen/incoming/tests.rs", "used_connections_stay_and_new_ones_are_refused"),
    "New connections": (
        "node/src/frontend/client_port/accepts.rs",
        "a_crowd_is_accepted_in_turns_whose_time_is_measured",
    ),
    "Asks in flight": ("node/src/overload/tests.rs", "the_limit_follows_the_speed_of_the_node"),
    "Asks that it repeats for HTTP callers and proxies": (
        "node/src/delegate/outage/budget.rs",
        "failed_retries_are_bounded_by_time_and_by_decisions",
    ),
    "Unanswered asks of a session": (
        "node/tests/it/session.rs",
        "asks_beyond_the_limit_are_refused_at_once_but_cancels_are_not",
    ),
    "Operations queued for a shard": (
        "node/src/shards/batch/tests.rs",
        "a_full_queue_refuses_asks_at_once_and_still_accepts_releases",
    ),
    "Operations passed on": ("node/tests/it/frontend.rs", "forwarding_is_bounded_in_time_and_in_requests"),
    "Running prepaid calls": (
        "node/src/delegate/prepaid/running.rs",
        "calls_that_are_never_released_take_bounded_memory",
    ),
    "Large answers": ("node/src/frontend/admin/large_responses.rs", "unread_responses_count_until_they_are_dropped"),
    "Rows in a minute of history": (
        "node/history/src/record/minutes.rs",
        "keys_beyond_the_bound_are_counted_with_their_target_and_priority",
    ),
    "Series of a metric": ("node/src/telemetry/metrics/decisions.rs", "series_beyond_the_bound_are_counted_together"),
    "Files of profiles": ("node/provider/tests/it/files.rs", "a_folder_may_be_as_editors_leave_it"),
    "All principals": ("node/src/access/tests.rs", "tokens_and_bytes_are_bounded"),
    "The audit trail": (
        "raft/src/membership/catalog/tests.rs",
        "a_full_trail_drops_its_oldest_records_and_can_be_stored_and_paged",
    ),
    "Ungated calls of a client": ("client/tests/it/outage.rs", "ungated_calls_beyond_the_limit_are_only_counted"),
    "Keys for a gateway": ("node/src/access/keys/tests.rs", "thousands_of_keys_fit_and_expired_ones_make_room"),
    "Expired keys": ("node/src/access/keys/tests.rs", "thousands_of_keys_fit_and_expired_ones_make_room"),
    "The name of a model, a tenant, a priority or a label's value": (REQUEST_TESTS, "depth_keys_and_names_are_bounded"),
    "Segments of a path": (REQUEST_TESTS, "paths_batches_and_forms_are_bounded"),
    "Levels of a JSON body": (REQUEST_TESTS, "depth_keys_and_names_are_bounded"),
    "Keys at the top of a body, or in its settings": (REQUEST_TESTS, "depth_keys_and_names_are_bounded"),
    "Requests in a batch that name their model, and sealed ids": (REQUEST_TESTS, "paths_batches_and_forms_are_bounded"),
    "Parts of a form": (REQUEST_TESTS, "paths_batches_and_forms_are_bounded"),
    "A compressed body": (
        "node/gateway/src/request/tests/encodings.rs",
        "the_window_and_the_frames_of_zstd_are_bounded",
    ),
    "The gateway's file": ("node/tests/it/gateway_command/machine.rs", "the_file_is_bounded_with_and_without_a_node"),
    "A request's line and headers": (GATEWAY_TESTS, "test_the_default_bounds_of_a_request"),
    "A request's body, also after decoding": (GATEWAY_TESTS, "test_a_body_is_bounded_however_it_is_sent"),
    "All bodies that are held": (GATEWAY_TESTS, "test_the_bodies_of_one_tenant_and_of_all_are_bounded"),
    "Calls that are being read or wait": (GATEWAY_TESTS, "test_waiting_calls_are_bounded"),
    "Connections of callers": (GATEWAY_TESTS, "test_connections_are_bounded"),
    "An idle connection": ("node/gateway/src/server/watch.rs", "a_wait_lasts_until_the_connection_makes_progress"),
    "The lag of a thread with 32 connections or more": (
        "node/gateway/src/server/lag.rs",
        "only_a_lag_that_lasts_sheds",
    ),
    "An answer that is checked for having no output": (ROUTING_TESTS, "test_only_a_short_answer_is_checked_for_output"),
    "The start of a routed answer that is held back": (ROUTING_TESTS, "test_only_the_start_of_a_stream_is_held_back"),
    "An upstream's list of models to which named ones are added": (ROUTING_TESTS, "test_a_list_of_models_is_bounded"),
    "Conversations whose upstream a gateway remembers": (
        ROUTING_TESTS,
        "test_signed_reasoning_of_an_unknown_conversation_finds_its_upstream",
    ),
    "Kinds of routed calls that are watched for [a hang](gateway.md#an-upstream-that-hangs)": (
        "node/gateway/src/upstream/hangs.rs",
        "only_so_many_kinds_of_calls_are_watched",
    ),
    "Upstreams that a routed call lists": (ROUTING_TESTS, "test_the_check_tells_of_more_upstreams_than_a_call_lists"),
    "Sends of one call to one upstream": (
        "node/gateway/tests/test_waiting.py",
        "test_a_call_is_sent_three_times_at_most",
    ),
    "Lists of upstreams that a node checks for unknown names": (
        "node/src/shards/unknown_upstreams.rs",
        "each_list_is_due_once_in_a_period_that_has_room",
    ),
    "Polled background responses": (
        "node/gateway/tests/test_money.py",
        "test_a_response_past_the_bound_of_polled_ones_is_served_and_keeps_its_estimate",
    ),
    "Answers that are read on without their callers": (
        "node/gateway/tests/test_read_to_end.py",
        "test_only_a_quarter_as_many_answers_as_connections_are_read_on",
    ),
    "Silence of an upstream": (GATEWAY_TESTS, "test_nobody_can_stay_silent_for_long"),
    "Silence of a reader": (GATEWAY_TESTS, "test_a_caller_that_stops_reading_stops_its_upstream_and_is_cut_off"),
    "The body of an upstream's error": (GATEWAY_TESTS, "test_an_error_that_is_too_long_keeps_only_its_status"),
    "What the cluster has said about a key": (
        "node/gateway/src/keys/tests.rs",
        "known_keys_outlast_ten_minutes_of_silence",
    ),
    "Look-ups of keys that do not exist": (
        "node/gateway/src/keys/tests.rs",
        "guessing_is_slow_bounded_and_in_nobodys_way",
    ),
    "Series of `weir_gateway_requests_total`": (
        "node/gateway/src/telemetry/metrics.rs",
        "series_are_bounded_and_no_request_goes_uncounted",
    ),
}
