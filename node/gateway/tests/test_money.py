"""A key costs only its own tenant, and its tenant pays."""

import signal

import pytest

from answers import JSON, Reply, dumps
from caller import Request, ask, refused
from rig import Rig, gateway, routes, target, unique

CREDIT = '{ name = "credit", each = "tenant", kind = "fixed", per = "never", cap = "$0", queue_max = 0 },'
BUDGET = '{ name = "budget", each = "tenant", kind = "fixed", per = "month", cap = "$9" },'
OWN = "/own/v1/chat/completions"


def use_target(rig: Rig, limits: str = "", **route: object) -> None:
    """Sends the calls below `/own/v1` to a new target, through a gateway that names no mode."""
    name = unique("own")
    rig.weir.apply(target(name, limits, 'priority = [{ name = "interactive", weight = 1 }]'))
    config = routes(rig.mock.port, ({"prefix": "/own/v1", "target": name, **route}, {}))
    own = gateway(rig.directory / name, rig.weir, config)
    del own.config["cluster"]["mode"]
    rig.gateway = rig.stack.enter_context(own.running())


@pytest.mark.parametrize(("status", "message"), [(400, "Your credit balance is too low: no such field"), (402, "No")])
def test_a_billing_error_holds_other_tenants_only_once_a_second_has_met_it(rig: Rig, status: int, message: str) -> None:
    def send(tenant: str) -> int:
        return rig.send(ask().at(OWN).plus({"x-weir-tenant": tenant, "x-weir-wait-ms": "5000"})).status

    second_key = rig.weir.key(unique("second"), "--tenants", "t-*")
    use_target(rig)
    error = Reply([dumps({"error": {"message": message}})], status, JSON)
    assert send("t-other") == 200
    for number in range(10):
        rig.mock.script(error)
        assert (send(f"t-{number}"), send("t-other")) == (429, 200)
    rig.service_key = second_key
    rig.mock.script(error)
    assert (send("t-two"), send("t-other"), len(rig.mock.received)) == (429, 429, 22)


@pytest.mark.parametrize(("limits", "allow", "status"), [(BUDGET, [], 403), (BUDGET, ["unbilled"], 200), ("", [], 200)])
def test_a_batch_does_not_go_round_a_budget(rig: Rig, limits: str, allow: list[str], status: int) -> None:
    use_target(rig, limits, allow=["POST batches", *allow])
    assert rig.send(Request("/own/v1/batches", dumps({"model": "chat"}))).status == status


def test_credit_is_neither_spent_nor_denied_without_the_cluster(rig: Rig) -> None:
    use_target(rig, CREDIT)
    refused(rig.send(ask().at(OWN)), 402)
    rig.served(ask())
    node = rig.weir.processes[1]
    node.send_signal(signal.SIGSTOP)
    try:
        refused(rig.send(ask().at(OWN)), 503)
        refused(rig.send(ask().at(OWN).plus({"x-weir-tenant": unique("t")})), 503)
        assert rig.served(ask()).headers["x-weir-ungated"] == "true"
    finally:
        node.send_signal(signal.SIGCONT)
