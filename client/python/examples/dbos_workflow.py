"""A gated DBOS workflow, on SQLite in the current directory. Start `weir dev`, then: python dbos_workflow.py"""

from typing import Any

import chat
from dbos import DBOS

from weir_client.dbos import gated
from weir_client.sync import Client


@gated(Client(chat.SEEDS), chat.describe, actual=chat.used, queue="chat", max_attempts=4)
def ask(prompt: str) -> dict[str, Any]:
    return chat.complete(prompt)


if __name__ == "__main__":
    DBOS(config={"name": "chat"})
    DBOS.launch()
    DBOS.register_queue("chat", global_concurrency=4)
    print(ask("hello"))
    DBOS.destroy()
