"""Draws what a caller sends to a provider, and what the provider replies."""

import base64
import json
import re
from pathlib import Path
from random import Random

from runner import Json
from runner.provider import Response

from .rules import GATEWAY_PATHS
from .script import Way

HERE = Path(__file__).resolve().parents[1]
SAMPLES = [json.loads(line) for line in (HERE / "usage.jsonl").read_text().splitlines()]
ERRORS = [line.split(" ", 2)[1:] for line in (HERE / "failover.txt").read_text().splitlines()]
# Paths without a sample, each with the path whose samples it borrows. They differ in what a request is estimated at.
BORROWING = {
    "/openai/deployments/chat/chat/completions": "/v1/chat/completions",
    "/v1/messages/count_tokens": "/v1/messages",
    "/v1/projects/p/locations/us/publishers/anthropic/models/count-tokens:rawPredict": "/v1/messages",
    "/v1/projects/p/locations/us/publishers/anthropic/models/writer:rawPredict": "/v1/messages",
    "/v1/responses/r1/cancel": "/v1/responses",
    "/v1/batches": "/v1/responses",
    "/v1beta/models/seer:batchGenerateContent": "/v1beta/models/seer:generateContent",
}
RARE_PATHS = sorted({*(it["path"] for it in SAMPLES), *BORROWING} - set(GATEWAY_PATHS))
PROFILES = {"^/openai/": "azure", "messages|anthropic": "anthropic", "^/v1beta/": "gemini", "^/model/": "bedrock"}
ODD_NAMES = ("sk-proj-a1b2c3d4e5f6g7h8i9j0", "a name with spaces", "chat-2025-08-07", "n" * 200, "模型")

# Of a call: names by their bytes and their characters, labels by their number, and amounts.
ODD_FIELDS: list[Json] = [
    *[{"tenant": it} for it in ("n" * 128, "n" * 129, "語" * 42, "語" * 43, "cafe\u0301", "a\tb", "a/b?c&d %", "😀")],
    *[{"labels": {"model": "chat", "user": it}} for it in ("", "n" * 129, "cafe\u0301", "a\nb")],
    *[{"labels": {"model": "chat"} | {f"label{n}": "x" for n in range(it)}} for it in (6, 7)],
    *[{"cost": it, "cost_max": {}} for it in ({}, {"requests": 0}, {"pages": 3}, {"requests": 1, "tokens": 2**47})],
    {"cost_max": {"tokens": 1}},
    {"id": "n" * 129},
]
# What providers and their proxies say beside a body. No limit in them binds.
HEADERS = (
    "X-RateLimit-Limit-Requests: 9000000\r\nx-ratelimit-remaining-requests: 8999999\r\n",
    "anthropic-ratelimit-tokens-limit: 900000000\r\nanthropic-ratelimit-tokens-remaining: 899999000\r\n",
    "set-cookie: session=secret\r\nopenai-organization: acme\r\n",
    f"x-ratelimit-note: {'n' * 600}\r\n",
)
# What errors repeat of a request, which a client has to keep from the cluster, and must not take for a cause.
PROMPT = "Is my API key overloaded?"
ECHOES = (f"Incorrect key {ODD_NAMES[0]}", f"Invalid value: '{PROMPT}' in `input`", "Bearer abc is wrong", "語" * 2000)


def path(chance: Random) -> str:
    return chance.choice(GATEWAY_PATHS if chance.random() < 0.6 else RARE_PATHS)


def profile_of(path: str) -> str:
    return next((name for pattern, name in PROFILES.items() if re.search(pattern, path)), "openai")


def exchange(chance: Random, path: str, *, fails: bool) -> tuple[str, str, Response]:
    """A model, the body of a request for it, and the response that serves it."""
    samples = [it for it in SAMPLES if it["path"] == BORROWING.get(path, path) and it["status"] == 200]
    sample = chance.choice([it for it in samples if fails or "event: error" not in it.get("body", "")])
    body = base64.b64decode(sample.get("body_base64", "")).decode(errors="surrogateescape")
    headers = "".join(f"{name}: {it}\r\n" for name, it in sample["headers"].items())
    served = Response(headers, body or _varied(chance, sample["body"]), sample["content_type"])
    request = _request(chance, BORROWING.get(path, path), sample["model"], "stream" in served.content_type)
    return sample["model"], json.dumps(request, ensure_ascii=chance.random() < 0.5), served


def reworded(chance: Random, reply: Response, *, with_headers: bool) -> Response:
    """The same reply with other line ends, comments that keep a stream alive, a longer error, or further headers."""
    body, echo = reply.body, chance.choice(ECHOES)
    if reply.status >= 400 and chance.random() < 0.3:
        # An echo before the cause can take that out of the redacted text, by which a failover is judged.
        message = chance.choice([rf"\1 {echo}", rf"{echo} \1"])
        body = re.sub('"message":"([^"]*)', f'"input":"{PROMPT}","message":"{message}', body)
        body = body.replace("</html>", f" {echo}</html>")
    elif reply.content_type.startswith("text/event-stream"):
        body = chance.choice([body, body, body.replace("\n", "\r\n"), body.replace("\n\n", "\n\n: ping\n\n")])
    headers = [it for it in HEADERS if with_headers and reply.status < 400 and chance.random() < 0.15]
    return reply._replace(body=body, headers=reply.headers + "".join(headers))


def _varied(chance: Random, body: str) -> str:
    """Half of the bodies get what a reader of usage has to bound, leave out or see through."""
    name, many = json.dumps(chance.choice(ODD_NAMES)), chance.choice([3, 100, 1000])
    extra = chance.choice(
        [
            "".join(f'"kind_{it}_tokens":{it},' for it in range(many)),
            '"iterations":[' + ",".join(['{"type":"message","input_tokens":7,"output_tokens":3}'] * many) + "],",
            '"a":{"b":{"c":{"d":{"e":{"tokens":1}}}}},',
            f'"note":{name},"service_tier":{name},',
        ]
    )
    usage, model = r'("usage(?:Metadata)?":\{)', r'("model(?:Version)?":)"\w+"'
    changes = [(usage, extra), (usage, extra), (model, name), (model, name), (r'(":)(?=[\d{])', " ")]
    pattern, addition = chance.choice(changes)
    return re.sub(pattern, lambda it: it[1] + addition, body) if chance.random() < 0.5 else body


def _request(chance: Random, path: str, model: str, is_stream: bool) -> Json:
    prompt = chance.choice(["word ", "wörd ", "語"]) * chance.choice([1, 40, 400])
    most = chance.choice([None, 16, 1000])
    text: Json = {"type": "text", "text": prompt}
    image = {"type": "image_url", "image_url": {"url": "data:image/png;base64," + "QUJD" * 3000}}
    content = chance.choice([prompt, prompt, [text, image], [text | {"cache_control": {"type": "ephemeral"}}, text]])
    messages = [{"role": "user", "content": content}]
    request: Json = {"model": model, "stream": is_stream}
    if path.endswith("completions"):
        request |= {"messages": messages, chance.choice(["max_tokens", "max_completion_tokens"]): most}
        request |= {
            "n": chance.choice([None, None, 2]),
            "stream_options": {"include_usage": True} if is_stream else None,
        }
    elif path.endswith("messages"):
        request |= {"messages": messages, "max_tokens": most or 4000}
    elif path.endswith("Content"):
        request = {"contents": [{"parts": [{"text": prompt}]}], "generationConfig": most and {"maxOutputTokens": most}}
    elif path.startswith("/model/"):
        request = {"messages": messages, "inferenceConfig": most and {"maxTokens": most}}
    else:
        request |= {"input": prompt, "max_output_tokens": most, "store": False}
    return {name: it for name, it in request.items() if it is not None}


def failure(chance: Random, way: Way, served: Response) -> Response | None:
    pause = chance.choice(["retry-after-ms: 30\r\n", "retry-after-ms: 30\r\nx-ratelimit-remaining-requests: 99\r\n"])
    throttled = Response(pause, '{"error":{"type":"rate_limit_error","message":"Slow down"}}', status=429)
    status, body = chance.choice(ERRORS)
    part = served.body[: round(len(served.body) * chance.choice([0, 0.3, 0.6, 0.9]))]
    failures: list[Response | None] = [
        *[Response(body=body, status=int(status))] * 4,
        *[throttled] * 2,
        throttled._replace(headers="retry-after: 600\r\n"),
        Response(body='{"error":{"code":"insufficient_quota","message":"You exceeded your quota"}}', status=429),
        Response(body="<html>Bad gateway</html>", content_type="text/html", status=chance.choice([502, 503, 504, 524])),
        Response(body=body[:20], status=int(status), end="broken"),
        served._replace(body=part, end="broken"),
        served._replace(body=part),
        Response(end="hang_up"),
    ]
    return chance.choice([*failures, None, served._replace(body=part, end="stalled")] if way == "fetch" else failures)
