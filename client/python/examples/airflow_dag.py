"""A gated Airflow task. Start `weir dev`, copy this file and chat.py to the folder of your DAGs, then:

airflow dags test chat --conf '{"prompt": "hello"}'
"""

from typing import Any

import chat
from airflow.sdk import DAG, task

from weir_client.airflow import gated
from weir_client.sync import Client


@task(retries=3)
@gated(Client(chat.SEEDS), chat.describe, actual=chat.used, wait=2)
def ask(prompt: str) -> dict[str, Any]:
    return chat.complete(prompt)


with DAG("chat", params={"prompt": "hello"}):
    ask("{{ params.prompt }}")
