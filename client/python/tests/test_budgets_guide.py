"""The policies of docs/guides/budgets.md do what its text says."""

import os
import pty
import subprocess
from contextlib import ExitStack

import pytest
from llm import CHAT
from pasted import blocks
from scripted_provider import Provider
from servers import PACKAGE, WEIR, Cluster, eventually

from weir_client import Call, Deferral, Invalid, Rejected, http, sync

MONTHLY, FOR_AN_SDK, WITH_OTHERS = (
    text for language, text in blocks(PACKAGE.parents[1] / "docs/guides/budgets.md") if language == "toml"
)


def target_of(weir: Cluster, policy: str) -> str:
    """A new target with the keys of this policy, but for its name and its priorities."""
    lines = policy.splitlines()[2:]
    return weir.target_with("\n".join(it for it in lines if not it.startswith("priority =")))


def patient(weir: Cluster) -> sync.Client:
    return sync.Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10)


def test_a_transport_changes_no_request_and_tells_a_call_that_can_never_fit(weir: Cluster, provider: Provider) -> None:
    limit = 'name = "budget", each = "tenant", kind = "fixed", cap = "$5", per = "month", estimate = "reserve"'
    without_overdraft = FOR_AN_SDK.replace('budget = "$5/month"', f"limit = [{{ {limit}, queue_max = 0 }}]")
    target, url = target_of(weir, without_overdraft), f"{provider.url}/v1/chat/completions"
    body = b'{ "model" : "gpt-5", "stream" : true, "messages" : [] }'
    with patient(weir) as client, http.client(client, target, tenant="acme") as gated:
        assert gated.post(url, content=body, headers={"content-type": "application/json"}).status_code == 200
        client.update_tenant(target, "acme", caps={"budget": "$0.002"})
        refused = gated.post(url, json=CHAT)
    refusal = http.refusal_of(refused)
    assert isinstance(refusal, Rejected)
    assert (refused.status_code, refusal.limit, refusal.retry_in) == (429, "budget", None)
    assert provider.requests == [("/v1/chat/completions", body)]


def test_a_spent_budget_tells_a_gated_sdk_when_it_resets(weir: Cluster, provider: Provider) -> None:
    target, url = target_of(weir, FOR_AN_SDK), f"{provider.url}/v1/chat/completions"
    with patient(weir) as client, http.client(client, target, tenant="acme") as gated:
        client.update_tenant(target, "acme", caps={"budget": "$0.000001"})
        last, refused = (gated.post(url, json=CHAT) for _ in range(2))
    refusal = http.refusal_of(refused)
    assert isinstance(refusal, Rejected)
    assert (last.status_code, refused.status_code, refusal.limit) == (200, 429, "budget")
    assert 0 < (refusal.retry_in or 0) <= 31 * 86_400


def test_a_fifth_call_waits_and_one_without_requests_counts_only_in_the_budget(weir: Cluster) -> None:
    def call(target: str, **cost: int) -> Call:
        return Call(target, tenant="acme", labels={"model": "large"}, cost={"input": 2_000, **cost})

    target = target_of(weir, WITH_OTHERS)
    with patient(weir) as client, ExitStack() as running:
        for _ in range(4):
            running.enter_context(client.admit(call(target, requests=1)))
        assert isinstance(client.try_admit(call(target, requests=1)), Deferral)
        running.enter_context(client.admit(call(target)))
        used = {name: it.used for name, it in client.quota(target, "acme").limits.items()}
        assert (used["daily"], used["running"], used["budget"]) == (4, 4, 5 * 2_500)
        with pytest.raises(Invalid, match="requests"):
            client.try_admit(call(target_of(weir, MONTHLY), requests=1))


def test_the_ledger_is_not_taken_to_a_terminal(weir: Cluster) -> None:
    target = target_of(weir, MONTHLY)
    with patient(weir) as client, client.admit(target, labels={"model": "large"}, cost={"input": 2_000}) as grant:
        grant.settle(input=2_000, output=350)
    rows = eventually(lambda: weir.ctl("ledger", target)["rows"], "the call is booked")
    command = [WEIR, "ctl", "--server", weir.seeds[0], "ledger", target, "--csv", "--take"]
    with ExitStack() as stack:
        _, terminal = (stack.enter_context(os.fdopen(it, "wb")) for it in pty.openpty())
        done = subprocess.run(command, stdout=terminal, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, "nothing was taken" in done.stderr) == (1, True)
    assert weir.ctl("ledger", target)["rows"] == rows
