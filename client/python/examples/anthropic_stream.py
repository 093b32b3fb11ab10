"""Gated streams from Anthropic, for two tenants at once. Start `weir dev`, then: python anthropic_stream.py"""

import asyncio

from anthropic import AsyncAnthropic

from weir_client import Client, http

weir = Client(["127.0.0.1:7400"])
anthropic = AsyncAnthropic(
    http_client=http.async_client(weir, "llm"),
    base_url="http://127.0.0.1:7500",  # leave this line and the next out to call Anthropic itself
    api_key="none",
)


async def ask(tenant: str, prompt: str) -> None:
    with http.context(tenant=tenant):
        async with anthropic.messages.stream(
            model="claude-sonnet-5", max_tokens=200, messages=[{"role": "user", "content": prompt}]
        ) as stream:
            print(f"{tenant}: {await stream.get_final_text()}")


async def main() -> None:
    async with anthropic:
        await asyncio.gather(ask("acme", "Hello"), ask("globex", "Good morning"))


asyncio.run(main())
