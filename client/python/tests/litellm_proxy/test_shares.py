"""Two teams behind two workers of a proxy share the mock provider of `weir dev`."""

import asyncio
from pathlib import Path

import httpx
import pytest
from pasted import dev_cluster

from .proxy import deployment, proxy_of

POLICY = """
[[target]]
name = "llm"
provider = "any"
tenant_weights = { research = 300, support = 100 }
limit = [{ name = "own", dimension = "requests", cap = 4, per = "1s", burst = "250ms", enforced_by = "us" }]
"""
CALLERS = 12
SKIPPED, COUNTED = 24, 80


# Three processes import LiteLLM, one after the other or side by side.
@pytest.mark.timeout(300)
async def test_teams_wait_instead_of_failing_and_share_by_weight(tmp_path: Path) -> None:
    served: list[str] = []

    async def caller(team: str) -> None:
        # A connection for each call, so that both workers get some.
        async with httpx.AsyncClient(trust_env=False, headers={"connection": "close"}) as http:
            while len(served) < SKIPPED + COUNTED:
                response = await http.request(**proxy.request("chat", {"team_id": team}, max_tokens=20))
                assert response.status_code == 200, response.text
                served.append(team)

    with dev_cluster(tmp_path) as dev:
        (tmp_path / "policy.toml").write_text(POLICY)
        dev.shell(f"weir ctl apply --yes --file {tmp_path}/policy.toml")
        config = {"model_list": [deployment("chat", "openai/gpt-4o", f"http://{dev.provider}/v1")]}
        with proxy_of(tmp_path, config, workers=2, WEIR_SERVER=dev.address, WEIR_WAIT_MAX_S="55") as proxy:
            await asyncio.gather(*(caller(team) for team in ["research", "support"] * CALLERS))
        share = served[SKIPPED : SKIPPED + COUNTED].count("research") / COUNTED
        print(f"research got {share:.1%}")
        assert 0.70 <= share <= 0.80
        assert dev.served() == len(served) == dev.admitted("llm")
