"""A gated Airflow task. Start `weir dev`, copy this file and chat.py to the folder of your DAGs, then:

airflow dags test chat --conf '{"prompt": "hello"}'
"""

from datetime import timedelta
from typing import Any

import chat
from airflow.sdk import DAG, task

from weir_client.airflow import gated
from weir_client.sync import Client


@task(retries=3, retry_delay=timedelta(seconds=1))  # after a 429, Weir holds the retry back for the Retry-After
@gated(Client(chat.SEEDS), chat.describe, actual=chat.used, wait=2)
def ask(prompt: str) -> dict[str, Any]:
    return chat.complete(prompt)


with DAG("chat", params={"prompt": "hello"}):
    ask("{{ params.prompt }}")
