"""One gated call. Start `weir dev`, then: python first.py"""

import asyncio
import os

from weir_client import Client

client = Client([os.environ.get("WEIR_SERVER", "127.0.0.1:7400")])


async def main() -> None:
    async with client.admit("demo/chat", priority="interactive", cost={"requests": 1, "tokens": 800}) as grant:
        print("admitted:", grant.charged)  # call the provider here
        grant.settle(tokens=640)


asyncio.run(main())
