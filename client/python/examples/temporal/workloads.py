"""The workloads of the paper's table II, and the settings of one run."""

from dataclasses import dataclass, replace
from typing import Literal

TARGET = "mock/chat"
TASK_QUEUE = "calls"
#: The provider's caps per window. The paper's window is one second.
CAPS = {"requests": 60, "tokens": 12_000}
#: Weight of each priority.
WEIGHTS = {1: 5, 2: 3, 3: 2}
GATES = {
    "retries": "retries only",
    "queue-rate": "Temporal's queue rate",
    "paper": "paper's gate",
    "weir": "Weir",
}


@dataclass(frozen=True)
class Tenant:
    """Runs `workflows` at a time, each of which makes one call after the other."""

    name: str
    priority: int
    workflows: int
    prompt_tokens: int
    #: Each answer has between 0 and this many tokens.
    answer_tokens_max: int = 0

    @property
    def mean_cost(self) -> dict[str, float]:
        """Units per call."""
        return {"requests": 1, "tokens": self.prompt_tokens + self.answer_tokens_max / 2}


@dataclass(frozen=True)
class Workload:
    """Tenants, the gates that are compared on them, and a fault."""

    about: str
    tenants: tuple[Tenant, ...]
    gates: tuple[str, ...] = tuple(GATES)
    #: False if the tenants want less than they are entitled to.
    congested: bool = True
    #: What gets SIGKILL after a third of the run, and is started again after two thirds.
    kill: Literal["gate", "worker", "temporal"] | None = None


@dataclass(frozen=True)
class Settings:
    """What a worker needs to know."""

    gate: str
    #: Seconds that stand for one second of the paper.
    slow: int
    temporal: str
    provider: str
    #: Addresses of Weir's nodes, or of Valkey.
    gate_servers: list[str]


def _six(workflows: tuple[int, int, int], prompt: int, answer: int = 0) -> tuple[Tenant, ...]:
    return tuple(
        Tenant(f"p{priority}{letter}", priority, count, prompt, answer)
        for priority, count in zip(WEIGHTS, workflows, strict=True)
        for letter in "ab"
    )


_CROSS = Workload("Requests bind. The lower the priority, the more workflows.", _six((4, 8, 16), 100))
WORKLOADS = {
    "cross-priority": _CROSS,
    "token-bound": Workload("Prompts of 400 tokens: the token cap binds.", _six((4, 4, 4), 400)),
    "mixed-dominant": Workload(
        "One priority. One tenant sends 800 tokens a call, two send 80.",
        (Tenant("heavy", 1, 8, 800), Tenant("light-a", 1, 8, 80), Tenant("light-b", 1, 8, 80)),
    ),
    "noisy-estimates": Workload(
        "Prompts of 400 tokens, and answers of 0 to 540 that nobody knows beforehand.",
        _six((4, 4, 4), 400, 540),
    ),
    "uncongested": Workload(
        "One tenant, far below the cap: what the gate adds to a call.",
        (Tenant("p1a", 1, 2, 100),),
        gates=("retries", "paper", "weir"),
        congested=False,
    ),
    "kill-gate": replace(
        _CROSS,
        about="As cross-priority. Valkey, or Weir's leader, is killed and comes back.",
        gates=("paper", "weir"),
        kill="gate",
    ),
    "kill-worker": replace(
        _CROSS,
        about="As cross-priority. One of the workers is killed and comes back.",
        gates=("weir",),
        kill="worker",
    ),
    "kill-temporal": replace(
        _CROSS,
        about="As cross-priority. The Temporal server is killed and comes back.",
        gates=("weir",),
        kill="temporal",
    ),
}
