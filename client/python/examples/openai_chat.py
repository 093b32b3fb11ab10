"""A gated OpenAI client. Start `weir dev`, which has a mock provider, then: python openai_chat.py"""

from openai import OpenAI

from weir_client import Client, http

weir = Client(["127.0.0.1:7400"])
openai = OpenAI(
    http_client=http.client(weir, "llm", tenant="acme"),
    base_url="http://127.0.0.1:7500/v1",  # leave this line and the next out to call OpenAI itself
    api_key="none",
)
answer = openai.chat.completions.create(model="gpt-5", messages=[{"role": "user", "content": "Hello"}])
print(answer.choices[0].message.content)
