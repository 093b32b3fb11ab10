"""Requests to the nodes' HTTP API and to gateways."""

import asyncio
import json
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from runner import Json
from runner.cluster import PATIENCE_S


class Answer(NamedTuple):
    status: int
    """0 if there was none."""
    text: str = ""
    """The head and the body."""


def context(credentials: Mapping[str, str]) -> ssl.SSLContext:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(credentials["ca"])
    tls.load_cert_chain(credentials["cert"], credentials["key"])
    return tls


async def post(tls: ssl.SSLContext, port: int, path: str, fields: Json, headers: str = "", until: str = "") -> Answer:
    """Sends JSON to a port of loopback, on a connection of its own. `headers` are further lines for the head.

    With `until`, it hangs up as soon as it has read that text.
    """
    body = json.dumps(fields)
    head = f"POST {path} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\nconnection: close\r\n{headers}"
    head += f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
    with suppress(OSError):
        async with asyncio.timeout(PATIENCE_S):
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
            try:
                writer.write((head + body).encode())
                text = ""
                while not (until and until in text) and (part := await reader.read(1 << 16)):
                    text += part.decode(errors="replace")
                return Answer(int(text[9:12] or 0), text)
            finally:
                writer.close()
    return Answer(0)
