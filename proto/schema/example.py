"""Admits and releases a call by docs/reference/protocol.md, without `Cancel`, `Extend`, `Report` and the retry budget.

With `weir dev` running: python example.py 127.0.0.1:7400 127.0.0.1:7410 127.0.0.1:7420
"""
import collections
import functools
import math
import random
import sys
import time
import uuid

import grpc
from google.rpc.error_details_pb2 import ErrorInfo, RetryInfo
from grpc_status import rpc_status
from weir.v1 import admission_pb2 as weir, admission_pb2_grpc

FINAL = [grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.NOT_FOUND, grpc.StatusCode.PERMISSION_DENIED]
# One counts suspension, the other is not slewed by NTP.
CLOCKS = [getattr(time, name) for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW") if hasattr(time, name)]
stub = functools.cache(lambda node: admission_pb2_grpc.AdmissionServiceStub(grpc.insecure_channel(node)))


def now():
    return [time.monotonic(), *map(time.clock_gettime, CLOCKS)]


def since(then):
    """Seconds since `then`, by the clock that counts most."""
    return max(end - start for start, end in zip(then, now()))


def pauses(first, longest):
    """Pauses in seconds that double, with jitter."""
    while True:
        yield first * random.uniform(0.5, 1)
        first = min(2 * first, longest)


class Gate:
    """The calls of this process to one target. Threads may share it."""

    def __init__(self, nodes, target):
        self.nodes, self.node, self.target = nodes, nodes[0], target
        self.delays = collections.deque(maxlen=100)

    def window(self):
        """The reply window that fits the recent delays, in seconds."""
        longest = sorted(self.delays, reverse=True)
        return max(1.5 * longest[min(len(longest) // 8, 2)], 0.002) if longest else 0.05

    def send(self, method, request, window, patience):
        """Sends until there is an answer. Returns it with the time of its request; raises after `patience` seconds."""
        began = now()
        for pause in pauses(0.01, 0.2):
            window = min(window, 10)
            if method == "Admit":
                request.ask += 1
                request.answer_within_us = math.ceil(window * 1e6)
            timeout, sent_at = max(window, 0.25), now()
            try:
                return getattr(stub(self.node), method)(request, timeout=timeout), sent_at
            except grpc.RpcError as error:
                if error.code() in FINAL or since(began) > patience:
                    raise
                if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                    window = 2 * timeout
                status, info, retry = rpc_status.from_call(error), ErrorInfo(), RetryInfo()
                for detail in status.details if status else []:
                    detail.Unpack(info) or detail.Unpack(retry)
            self.node = info.metadata.get("leader_address") or random.choice(self.nodes)
            time.sleep(max(retry.retry_delay.ToMilliseconds() / 1000, pause))

    def admit(self, **call):
        """Returns when the call must be sent, with the request that will release it."""
        names = {"target": self.target, "admission_id": str(uuid.uuid4()), "attempt": random.randrange(1, 2**64)}
        ask, window, backoff = weir.AdmitRequest(**names, **call), 0, pauses(0.1, 6.4)
        while True:
            answer, asked_at = self.send("Admit", ask, max(window, self.window()), patience=5)
            if answer.HasField("rejected"):
                raise RuntimeError(answer.rejected.message)
            if answer.HasField("deferred"):
                self.delays.append(since(asked_at))
                time.sleep(answer.deferred.retry_in_us / 1e6)
                continue
            admitted = answer.admitted
            start_in = admitted.start_in_us / 1e6
            time.sleep(start_in)
            late = since(asked_at) - start_in
            self.delays.append(late)
            late_us = max(math.ceil(late * 1e6), 1)
            if late_us <= admitted.reply_window_us:
                return weir.ReleaseRequest(target=self.target, grant=admitted.grant, sent_late_us=late_us)
            # Too late: the next ask replaces this grant.
            window = 2 * late
            if admitted.reply_window_us < ask.answer_within_us:
                time.sleep(next(backoff))  # There is no longer window, so only less load helps.

    def release(self, request, outcome, **actual):
        request.outcome = outcome
        request.actual.update(actual)
        return self.send("Release", request, self.window(), patience=600)[0].status


if __name__ == "__main__":
    gate = Gate(sys.argv[1:] or sys.exit(__doc__), "demo/chat")
    release = gate.admit(tenant="acme", priority="interactive", cost={"requests": 1, "tokens": 500})
    print("admitted: send the call now")
    print(weir.ReleaseStatus.Name(gate.release(release, weir.CALL_OUTCOME_OK, tokens=321)))
