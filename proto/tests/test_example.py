"""schema/example.py against a slow node, in simulated time. docs/reference/protocol.md names what it needs."""
import runpy
import sys
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from grpc_tools import protoc

SCHEMA = Path(__file__).resolve().parent.parent / "schema"
with tempfile.TemporaryDirectory() as out, patch("sys.path", [out, *sys.path]):
    protoc.main(["", f"-I{SCHEMA}", f"--python_out={out}", f"--grpc_python_out={out}", "weir/v1/admission.proto"])
    from weir.v1 import admission_pb2 as weir, admission_pb2_grpc


class SlowNode:
    """Admits everything. For a minute, answers take 125 ms."""

    def __init__(self, grants_wishes):
        self.grants_wishes, self.now, self.wishes_us, self.sent_late_us = grants_wishes, 0, [], None

    def sleep(self, seconds):
        self.now += seconds

    def Admit(self, ask, timeout):
        self.sleep(0.125 if self.now < 60 else 0)
        self.wishes_us.append(ask.answer_within_us)
        window_us = self.grants_wishes and ask.answer_within_us or 12_000
        return weir.AdmitResponse(admitted=weir.Admitted(reply_window_us=window_us))

    def Release(self, release, timeout):
        self.sent_late_us = release.sent_late_us
        return weir.ReleaseResponse()

    def run_example(self):
        with (
            patch.multiple("time", sleep=self.sleep, monotonic=lambda: self.now, clock_gettime=lambda _: self.now),
            patch.object(admission_pb2_grpc, "AdmissionServiceStub", return_value=self),
            patch("grpc.insecure_channel"),
            patch("sys.argv", ["example.py", "node.test:7400"]),
        ):
            runpy.run_path(str(SCHEMA / "example.py"), run_name="__main__")
        return self


class LateGrants(unittest.TestCase):
    def test_they_are_replaced_at_once_with_a_longer_window(self):
        node = SlowNode(grants_wishes=True).run_example()
        self.assertEqual((node.now, node.sent_late_us), (0.25, 125_000))
        self.assertEqual(node.wishes_us, [50_000, 250_000])

    def test_pauses_grow_if_the_window_does_not(self):
        # Six short pauses, then at least 3.2 s each.
        self.assertLessEqual(len(SlowNode(grants_wishes=False).run_example().wishes_us), 26)


if __name__ == "__main__":
    unittest.main(buffer=True)
