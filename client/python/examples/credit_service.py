"""Tops up a customer's credit when a payment arrives, and hears from Weir when credit runs low."""

import os
from decimal import Decimal
from typing import Any

from fastapi import FastAPI, HTTPException, Request
from standardwebhooks import Webhook, WebhookVerificationError

from weir_client import Client

SIGNS = {"payment.succeeded": 1, "payment.charged_back": -1}
SEEDS = os.environ.get("WEIR_SERVER", "127.0.0.1:7400").split(",")

weir = Client(SEEDS, ca=os.environ.get("WEIR_CA") or None, token=os.environ["BILLING_TOKEN"])
payments, notices = Webhook(os.environ["PAYMENTS_SECRET"]), Webhook(os.environ["NOTICES_SECRET"])
seen: set[str] = set()  # keep these in your database
app = FastAPI()


async def verified(request: Request, sender: Webhook) -> Any:
    try:
        return sender.verify(await request.body(), dict(request.headers))
    except WebhookVerificationError as error:
        raise HTTPException(401, str(error)) from None


@app.post("/payments")
async def payment(request: Request) -> dict[str, str]:
    event = await verified(request, payments)
    if event["type"] not in SIGNS:
        return {"status": "ignored"}
    data = event["data"]
    dollars = SIGNS[event["type"]] * Decimal(data["cents"]) / 100
    # If this fails, the answer is a 500, and the event comes again.
    done = await weir.adjust("llm", data["customer"], id=f"{event['type']}/{data['id']}", add={"credit": dollars})
    return {"status": done.status, "balance": f"{done.quota.limits['credit'].balance_usd:.2f}"}


@app.post("/notices")
async def notice(request: Request) -> None:
    data = (await verified(request, notices))["data"]
    if request.headers["webhook-id"] not in seen:
        left = Decimal(data["cap"] - data["used"]) / 1_000_000
        print(f"{data['tenant']} has ${left:.2f} of {data['limit']} left", flush=True)  # send your email here
        seen.add(request.headers["webhook-id"])
