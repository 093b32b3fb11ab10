"""A rate limit service that admits every call, as a control for the benchmark: `python admit_all.py PORT...`.

It speaks just enough HTTP/2 for Envoy and reads no request, so that it takes as little processor time as Python allows.
"""

import asyncio
import sys
from contextlib import suppress

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
END_STREAM = ACK = 1
END_HEADERS = 4
PREFACE_BYTES = 24
# In HPACK: the status 200 with the type of gRPC, and the trailer of a success.
HEAD, TRAILERS = b"\x88\x0f\x10\x10application/grpc", b"\x00\x0bgrpc-status\x010"
# A message whose first field is 1. That is OK for a call, and SERVING for a health check.
MESSAGE = b"\0\0\0\0\2\x08\1"


def frame(kind: int, flags: int, stream: bytes, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream + payload


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    connection = bytes(4)
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        await reader.readexactly(PREFACE_BYTES)
        writer.write(frame(SETTINGS, 0, connection))
        while True:
            head = await reader.readexactly(9)
            kind, flags, stream = head[3], head[4], head[5:]
            payload = await reader.readexactly(int.from_bytes(head[:3]))
            answer = b""
            if kind in (SETTINGS, PING) and not flags & ACK:
                answer += frame(kind, ACK, connection, payload if kind == PING else b"")
            if kind == DATA and payload:
                answer += frame(WINDOW_UPDATE, 0, connection, len(payload).to_bytes(4))
            if kind == DATA and flags & END_STREAM:
                answer += frame(HEADERS, END_HEADERS, stream, HEAD) + frame(DATA, 0, stream, MESSAGE)
                answer += frame(HEADERS, END_HEADERS | END_STREAM, stream, TRAILERS)
            writer.write(answer)


async def main() -> None:
    servers = [await asyncio.start_server(serve, "127.0.0.1", int(port)) for port in sys.argv[1:]]
    await asyncio.gather(*(server.serve_forever() for server in servers))


if __name__ == "__main__":
    asyncio.run(main())
