"""The workflow: one call after the other, through one of the gates."""

from dataclasses import dataclass
from datetime import timedelta

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from workloads import TARGET, Tenant

    from weir_client.temporal import gated

#: For an activity that sends once.
CALL_TIMEOUT = timedelta(seconds=30)
#: For one that retries in its slot.
RETRIES_TIMEOUT = timedelta(minutes=10)


@dataclass(frozen=True)
class Prompt:
    """A call, with what the provider records about it."""

    tenant: Tenant
    workflow: str
    number: int
    events: int
    wanted_at: float


async def through_weir(prompt: Prompt) -> None:
    """Tenant and priority are the workflow's keys; the use is read from the result."""
    least = prompt.tenant.prompt_tokens
    await gated(
        "chat",
        prompt,
        target=TARGET,
        cost={"requests": 1, "tokens": least},
        cost_max={"tokens": least + prompt.tenant.answer_tokens_max},
        start_to_close_timeout=CALL_TIMEOUT,
    )


async def through_paper(prompt: Prompt) -> None:
    """A denial frees the slot and becomes a timer of the workflow."""
    while seconds := await workflow.execute_activity(
        "ask_valkey_and_chat", prompt, start_to_close_timeout=RETRIES_TIMEOUT
    ):
        await workflow.sleep(seconds)


async def ungated(prompt: Prompt) -> None:
    """Also under Temporal's queue rate, which the workflow does not see."""
    await workflow.execute_activity("chat_with_retries", prompt, start_to_close_timeout=RETRIES_TIMEOUT)


@workflow.defn
class Agent:
    """Always wants another call."""

    @workflow.run
    async def run(self, gate: str, tenant: Tenant, until: float) -> int:
        """Returns the number of calls made."""
        call = {"weir": through_weir, "paper": through_paper}.get(gate, ungated)
        info, number, events = workflow.info(), 0, 0
        while workflow.time() < until:
            before = info.get_current_history_length()
            await call(Prompt(tenant, info.workflow_id, number, events, workflow.time()))
            number, events = number + 1, info.get_current_history_length() - before
        return number
