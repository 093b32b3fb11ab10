"""A service that streams answers, with a tenant for each request. Start `weir dev`, then in this directory:

uvicorn fastapi_stream:app
curl --no-buffer --header 'x-tenant: acme' 'http://127.0.0.1:8000/chat?prompt=Hello'
"""

from collections.abc import AsyncIterator
from typing import Annotated

from fastapi import FastAPI, Header
from fastapi.responses import StreamingResponse
from openai import AsyncOpenAI, OpenAIError

from weir_client import Client, http

weir = Client(["127.0.0.1:7400"])
openai = AsyncOpenAI(
    http_client=http.async_client(weir, "llm"),
    base_url="http://127.0.0.1:7500/v1",  # leave this line and the next out to call OpenAI itself
    api_key="none",
)
app = FastAPI()


@app.get("/chat")
async def chat(prompt: str, x_tenant: Annotated[str, Header()]) -> StreamingResponse:
    # A real service takes the tenant from its authentication.
    return StreamingResponse(answer(prompt, x_tenant), media_type="text/plain")


async def answer(prompt: str, tenant: str) -> AsyncIterator[str]:
    """Cancelled when the browser disconnects. A waiting call then leaves the queue, and a running one is released."""
    try:
        with http.context(tenant=tenant):
            stream = await openai.chat.completions.create(
                model="gpt-5",
                messages=[{"role": "user", "content": prompt}],
                stream=True,
                stream_options={"include_usage": True},  # without it the call is charged at its estimate
            )
        async with stream:
            async for chunk in stream:
                for choice in chunk.choices:
                    yield choice.delta.content or ""
    except OpenAIError as error:
        # The status has been sent by now.
        yield "\n[You have reached your limit.]" if http.refusal_of(error) else "\n[The model is not available.]"
