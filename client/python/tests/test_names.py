"""Integers of any kind, tenants and ids that are not text, and calls without a priority."""

from dataclasses import replace
from typing import Any
from uuid import UUID

import numpy
import pytest
from servers import Cluster, eventually

from weir_client import Call, Deferral, Invalid, Mode
from weir_client.sync import Client

ONE = {"requests": 1}


class Seven:
    def __index__(self) -> int:
        return 7


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (7, "7"),
        (-7, "-7"),
        (numpy.uint8(7), "7"),
        (Seven(), "7"),
        (UUID(int=7), "00000000-0000-0000-0000-000000000007"),
    ],
)
def test_a_tenant_or_id_is_the_same_as_its_text(weir: Cluster, call: Call, name: Any, text: str) -> None:
    with Client(weir.seeds, try_timeout=5, answer_within=5) as client, client.admit(call):
        deferral = client.try_admit(replace(call, tenant=name, id=name))
        assert isinstance(deferral, Deferral)
        assert client.cancel(replace(call, tenant=text, id=text), deferral.ticket) == "place_dropped"


@pytest.mark.parametrize(
    "seven", [numpy.int64(7), numpy.uint8(7), numpy.array(7), Seven()], ids=lambda it: type(it).__name__
)
def test_integers_of_any_kind(weir: Cluster, call: Call, seven: Any) -> None:
    client = Client(weir.seeds, ungated_after=seven, try_timeout=seven, answer_within=seven)
    grant = client.try_admit(
        replace(call, cost={"tokens": seven}, cost_max={"tokens": seven}, deadline=seven), wait=seven
    )
    assert not isinstance(grant, Deferral)
    assert grant.charged["tokens"] == 7


def test_a_negative_integer_of_any_kind_is_out_of_range(weir: Cluster, call: Call) -> None:
    with pytest.raises(Invalid, match="at least 0"):
        Client(weir.seeds).try_admit(Call(call.target, priority="batch", cost={"tokens": numpy.int64(-1)}))


def test_a_missing_priority_means_the_only_one(weir: Cluster) -> None:
    target = weir.target({"requests": 1}, priorities={"only": 1})
    with Client(weir.seeds, try_timeout=5, answer_within=5) as client, client.admit(target, cost=ONE):
        call = Call(target, cost=ONE)
        deferral = client.try_admit(call)
        assert isinstance(deferral, Deferral)
        assert client.cancel(call, deferral.ticket) == "place_dropped"
    assert weir.admitted(target) == 1


def test_a_missing_priority_among_several_is_refused_with_their_names(weir: Cluster, call: Call) -> None:
    with pytest.raises(Invalid) as raised, Client(weir.seeds).admit(call.target, cost=ONE):
        pass
    assert raised.value.field == "priority"
    assert "interactive" in str(raised.value)
    assert "batch" in str(raised.value)


def test_calls_without_a_priority_are_charged_after_an_outage(own_weir: Cluster) -> None:
    target = own_weir.target({"requests": 100_000}, "10m", priorities={"only": 1})
    modes: list[Mode] = ["open", "local"]
    # Patient, so that the only outage is the one below, in which connections are refused at once.
    options: dict[str, Any] = {"local_share": 1, "ungated_after": 1, "try_timeout": 5}
    clients = [Client(own_weir.seeds, mode=mode, **options) for mode in modes]
    for client in clients:
        # The flush at the end waits until the release is answered and the local mode has read the policy.
        with client, client.admit(target, cost=ONE) as grant:
            assert not grant.ungated
    for node in (1, 2, 3):
        own_weir.kill(node)
    for client in clients:
        with client.admit(target, cost=ONE) as grant:
            assert grant.ungated
    for node in (1, 2, 3):
        own_weir.start(node)
    eventually(lambda: not any(it.stats().reports_pending for it in clients), "the reports are answered")
    assert own_weir.used(target) == {"requests": 4}
