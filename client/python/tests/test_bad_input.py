"""Bad input raises one error that names its cause."""

import math
import pickle
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from servers import Cluster

from weir_client import Call, DeadlinePassed, Invalid, Rejected, TargetUnknown, WeirError, WrongType
from weir_client.sync import Client


@pytest.mark.parametrize(
    ("field", "value", "kind", "says"),
    [
        ("target", "no/such", TargetUnknown, "no/such"),
        ("target", "", Invalid, "target"),
        ("target", b"x", WrongType, "target must be a str, not bytes"),
        ("tenant", "a\nb", Invalid, "tenant"),
        ("tenant", "\ud800", Invalid, "tenant must be valid Unicode"),
        ("tenant", 1.0, WrongType, "tenant must be a str, an int or a UUID, not float"),
        ("tenant", True, WrongType, "not bool"),
        ("id", None, WrongType, "id must be a str, an int or a UUID, not NoneType"),
        ("priority", "urgent", Invalid, "urgent"),
        ("priority", 1, WrongType, "priority must be a str, not int"),
        ("id", "x" * 129, Invalid, "128"),
        ("cost", {"tokens": 1001}, Rejected, "1001"),
        ("cost", {"tokns": 1}, Invalid, "tokns"),
        ("cost", {}, Invalid, "cost"),
        ("cost", 5, WrongType, "cost must be a mapping, not int"),
        ("cost", {1: 1}, WrongType, "cost key must be a str"),
        ("cost", {"tokens": 1.5}, WrongType, 'cost["tokens"] must be an int, not float'),
        ("cost", {"tokens": True}, WrongType, "not bool"),
        ("cost", {"tokens": -1}, Invalid, "at least 0"),
        ("cost", {"tokens": 2**64}, Invalid, "below 2**64"),
        ("cost_max", {"tokens": 1}, Invalid, "cost_max"),
        ("labels", {"model": None}, WrongType, 'labels["model"]'),
        ("labels", dict.fromkeys("abcdefghi", "x"), Invalid, "8"),
        ("deadline", 0, DeadlinePassed, "deadline"),
        ("deadline", "5s", WrongType, "seconds or a timedelta"),
        ("deadline", math.nan, Invalid, "NaN"),
        ("deadline", math.inf, Invalid, "inf"),
        ("deadline", timedelta(seconds=-1), Invalid, "not -1"),
    ],
)
def test_of_a_call(weir: Cluster, call: Call, field: str, value: Any, kind: type, says: str) -> None:
    with pytest.raises(WeirError) as raised, Client(weir.seeds).admit(replace(call, **{field: value})):
        pass
    for error in (raised.value, pickle.loads(pickle.dumps(raised.value))):
        assert (type(error), error.field, error.retryable) == (kind, field, False)
        assert says in str(error)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("seeds", "127.0.0.1:7400"),
        ("seeds", []),
        ("seeds", [7400]),
        ("seeds", ["127.0.0.1"]),
        ("mode", "shut"),
        ("transport", None),
        ("ungated_after", 3601),
        ("try_timeout", 0),
        ("answer_within", -1),
        ("region", ""),
        ("local_share", 2),
        ("local_share", math.nan),
        ("classify", "429"),
    ],
)
def test_of_options(field: str, value: object) -> None:
    options: dict[str, Any] = {"seeds": ["127.0.0.1:7400"], field: value}
    with pytest.raises(Invalid, match=field.removesuffix("s")) as raised:
        Client(**options)
    assert raised.value.field == field


def test_of_other_arguments(weir: Cluster, call: Call) -> None:
    client: Any = Client(weir.seeds)
    with client, client.admit(call) as grant:
        cases: list[tuple[str, Any, list[object]]] = [
            ("call", client.try_admit, [call.target]),
            ("ticket", client.turn, [call, "nonsense"]),
            ("ticket", client.cancel, [call, None]),
            ("grant", client.release, [call.target, "1.2"]),
            ("outcome", grant.release, ["ok"]),
            ("tenant", lambda: client.admit(call, tenant="acme"), []),
        ]
        for field, method, arguments in cases:
            with pytest.raises(Invalid, match=field) as raised:
                method(*arguments)
            assert raised.value.field == field
    assert weir.used(call.target) == call.cost


def test_use_in_a_dimension_that_is_not_counted_leaves_the_estimate(weir: Cluster, call: Call) -> None:
    with Client(weir.seeds) as client, client.admit(call) as grant:
        grant.settle(tokns=1)
    assert weir.used(call.target) == call.cost
