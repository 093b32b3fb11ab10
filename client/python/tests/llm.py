"""A target with a provider, as the tests of transports need it."""

from typing import Any

from scripted_provider import POLICY
from servers import Cluster, eventually

from weir_client import sync

CHAT = {"model": "gpt-5", "max_tokens": 500, "messages": [{"role": "user", "content": "hello"}]}


class Llm:
    def __init__(self, weir: Cluster, limit: str = "") -> None:
        self.weir, self.name = weir, weir.target_with(POLICY % limit)
        # Patient, so that a busy machine does not look like an outage.
        self.client = sync.Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10)

    @classmethod
    def with_turns(cls, weir: Cluster, seconds: int, more: str = "") -> "Llm":
        """Each tenant may make one call in this time."""
        turns = f'name = "turns", each = "tenant", dimension = "requests", kind = "bucket", cap = 1, per = "{seconds}s"'
        return cls(weir, f"{{ {turns}{more} }},")

    def spend_turn(self, tenant: str = "default") -> None:
        with self.client.admit(self.name, tenant=tenant, cost={"requests": 1}):
            pass

    def view(self) -> Any:
        return self.weir.ctl("target", self.name)

    def admitted(self) -> int:
        """Without the grants that came too late to be used."""
        return sum(it["admitted"] - it["late"] for it in self.view()["priorities"])

    def waiting(self) -> int:
        """In the queue, or for an account."""
        view = self.view()
        return int(view["waiting"] + view["accounts"]["blocked"])

    def charged(self, tenant: str = "default") -> int:
        """Tokens, once all grants are released."""
        self.client.flush()
        eventually(lambda: self.view()["grants"] == 0, "all grants are released", within=10)
        return self.client.quota(self.name, tenant).limits["own"].used
