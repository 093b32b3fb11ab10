"""Certificates and tokens."""

import subprocess
from pathlib import Path
from typing import Any

import grpc
import pytest
from servers import WEIR, cluster

from weir_client import Call, sync
from weir_client.errors import Denied, Invalid, WrongType


def test_only_a_client_with_a_certificate_gets_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flags = ["--node", "1", "--client", "worker", "--host", "127.0.0.1"]
    subprocess.run([WEIR, "certs", "--dir", tmp_path, *flags], check=True)
    for prefix, holder in {"WEIR__TLS__": "node-1", "WEIR_": "worker"}.items():
        for name, file in {"CA": "ca.crt", "CERT": f"{holder}.crt", "KEY": f"{holder}.key"}.items():
            monkeypatch.setenv(prefix + name, str(tmp_path / file))
    ca = tmp_path / "ca.crt"
    with cluster(tmp_path) as weir:
        call = Call(weir.target({"requests": 10}), priority="batch", cost={"requests": 1})
        with monkeypatch.context() as elsewhere:
            elsewhere.chdir(tmp_path)
            client = sync.Client(weir.seeds, ca=ca, cert="worker.crt", key="worker.key")
        with client.admit(call) as grant:
            assert not grant.ungated
        with pytest.raises(Denied, match="requires TLS"):
            sync.Client(weir.seeds, try_timeout=5, answer_within=10).try_admit(call)
        with pytest.raises(Denied, match="certificate"):
            sync.Client(weir.seeds, ca=ca, try_timeout=5, answer_within=10).try_admit(call)

        # Another implementation of TLS accepts the same files.
        pems = [(tmp_path / file).read_bytes() for file in ("ca.crt", "worker.key", "worker.crt")]
        with grpc.secure_channel(weir.seeds[0], grpc.ssl_channel_credentials(*pems)) as channel:
            status: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/weir.v1.ClusterService/Status")
            assert status(b"", timeout=30)


@pytest.mark.parametrize(
    ("options", "field"),
    [({"ca": "missing"}, "ca"), ({"ca": 1}, "ca"), ({"cert": "alone"}, "key"), ({"token": "a secret"}, "token")],
)
def test_wrong_credentials_are_named_but_not_shown(options: dict[str, Any], field: str) -> None:
    with pytest.raises((Invalid, WrongType), match=f"^{field} must be") as raised:
        sync.Client(["127.0.0.1:1"], **options)
    assert "secret" not in str(raised.value)
