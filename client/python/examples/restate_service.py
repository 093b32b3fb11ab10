"""A gated Restate step. Start `weir dev` and `restate-server`, then in this directory:

hypercorn restate_service:app --bind 127.0.0.1:9080
curl 127.0.0.1:9070/deployments --json '{"uri": "http://127.0.0.1:9080"}'
curl 127.0.0.1:8080/Chat/ask --json '"hello"'
"""

from typing import Any

import chat
import restate

from weir_client import Client
from weir_client.restate import gated

service = restate.Service("Chat")


@gated(Client(chat.SEEDS), chat.describe, actual=chat.used, options=restate.RunOptions(max_attempts=4))
async def complete(prompt: str) -> dict[str, Any]:
    return chat.complete(prompt)


@service.handler()
async def ask(ctx: restate.Context, prompt: str) -> dict[str, Any]:
    return await complete(ctx, prompt)


app = restate.app([service])
