"""A gated model of LangChain. Start `weir dev`, then: python langchain_chat.py"""

import asyncio

from langchain_openai import ChatOpenAI
from pydantic import SecretStr

from weir_client import Client, http

weir = Client(["127.0.0.1:7400"])
model = ChatOpenAI(
    model="gpt-5",
    http_client=http.client(weir, "llm"),  # for invoke, batch and stream
    http_async_client=http.async_client(weir, "llm"),  # for ainvoke, abatch and astream, which would else be ungated
    stream_usage=True,  # without it a stream has no usage, and is charged at its estimate
    base_url="http://127.0.0.1:7500/v1",  # leave this line and the next out to call OpenAI itself
    api_key=SecretStr("none"),
)

with http.context(tenant="acme"):
    for answer in model.batch(["Hello", "Good morning"]):
        print(answer.text)
    print("".join(chunk.text for chunk in model.stream("Good evening")))
    print(asyncio.run(model.ainvoke("Good night")).text)
