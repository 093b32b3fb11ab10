"""A Celery task that calls an SDK, and frees its worker while it waits. Start `weir dev` and `valkey-server`, then:

celery --app celery_sdk worker
python -c 'from celery_sdk import ask; print(ask.delay("hello").get())'
"""

from celery import Celery
from openai import OpenAI

from weir_client import Client, http

broker = "redis://127.0.0.1:6379"
app = Celery(broker=broker, backend=broker, task_cls="weir_client.celery:Task")
weir = Client(["127.0.0.1:7400"])
openai = OpenAI(
    http_client=http.client(weir, "llm"),
    base_url="http://127.0.0.1:7500/v1",  # leave this line and the next out to call OpenAI itself
    api_key="none",
)


@app.task
def ask(prompt: str, tenant: str = "default") -> str | None:
    with http.context(tenant=tenant):
        answer = openai.chat.completions.create(model="gpt-5", messages=[{"role": "user", "content": prompt}])
    return answer.choices[0].message.content
