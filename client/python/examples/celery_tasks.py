"""A gated Celery task. Start `weir dev` and `valkey-server`, then in this directory:

celery --app celery_tasks worker
python -c 'from celery_tasks import ask; print(ask.delay("hello").get())'
"""

import os
from typing import Any

import chat
from celery import Celery

from weir_client import Throttled
from weir_client.celery import gated
from weir_client.sync import Client

broker = os.environ.get("BROKER", "redis://127.0.0.1:6379")
app = Celery(broker=broker, backend=broker)


# Under `gated`, `Throttled` stands for the 429 of any SDK. Turn the SDK's own retries off, with max_retries=0.
@app.task(autoretry_for=(Throttled,), max_retries=3, default_retry_delay=1)
@gated(Client(chat.SEEDS), chat.describe, actual=chat.used)
def ask(prompt: str) -> dict[str, Any]:
    return chat.complete(prompt)
