"""A cluster with access control, the mock, and gateways between the two."""

import itertools
import json
import os
import re
import signal
import ssl
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from answers import INPUT_PRICE, OUTPUT_PRICE
from caller import PATIENCE_S, Answer, Call, Request, ask, bearer, fetch, get
from servers import NOT_READY, WEIR, Nodes, eventually, free_port, launched, listens
from upstream import Exchange, Mock

HERE = Path(__file__).resolve().parent
# The programs of the slow tests, which .ci/gateway installs.
CLIENTS = HERE / "clients"
PROVIDER_KEY = "sk-provider-7c1f0e5d9a3b48e2b6d4"
AWS_KEY_ID, AWS_SECRET, AWS_TOKEN = (
    "AKIDOFTHEMOCK0000000",
    "aws/secret+of/the+mock/51c9d0e7a2",
    "aws-session-of-the-mock",
)
SECRETS = (PROVIDER_KEY, AWS_SECRET, AWS_TOKEN)
# Where each API is, at the gateway and at the mock alike.
PREFIXES = {
    "openai": "/openai/v1",
    "azure": "/azure/openai",
    "anthropic": "/anthropic",
    "gemini": "/gemini/v1beta",
    "bedrock": "/bedrock",
}

Table = dict[str, Any]

PRICE = f'{{ input_tokens = "{INPUT_PRICE // 10**6}", output_tokens = "{OUTPUT_PRICE // 10**6}" }}'
# Wide open from the start, so that no test waits while the target searches for the provider's limits.
ROOMY = """
  { dimension = "requests", per = "1s", start_cap = 1_000_000, min_cap = 1_000_000 },
  { dimension = "tokens", per = "1s", start_cap = 100_000_000_000, min_cap = 100_000_000_000 },
"""


def target(name: str, limits: str = "", more: str = "") -> str:
    """The policy of a target that has the mock's prices. Tests that upset a provider's account use a model `own-*`."""
    models = ("chat", "solo", "rare", "brief", "own", "own-a.b:0", "own-a/b:0", "own-*")
    priced = "".join(f'prices.model."{it}" = {PRICE}\n' for it in models)
    dear = f'{{ input_tokens = "{INPUT_PRICE // 10**5}", output_tokens = "{OUTPUT_PRICE // 10**5}" }}'
    return (
        f'[[target]]\nname = "{name}"\nprovider = "any"\nreply_window = "5s"\n{priced}prices.model.dear = {dear}\n'
        f"{more}\nlimit = [{ROOMY}{limits}]\n"
    )


_BUDGET = 'name = "budget", each = "tenant", kind = "fixed", per = "year", cap = "$1000"'
_TURN = 'each = "tenant", dimension = "requests", kind = "bucket", cap = 1'
POLICY = (
    target(
        "llm",
        f"""
  {{ name = "slot", only = {{ model = "solo" }}, dimension = "requests", kind = "slots", cap = 1, ttl = "10s" }},
  {{ name = "hourly", only = {{ model = "rare" }}, per = "1h", {_TURN} }},
  {{ name = "turns", only = {{ model = "brief" }}, per = "50s", {_TURN} }},
  {{ {_BUDGET}, queue_max = 0, refuse_with = 402 }},
""",
        'priority = [{ name = "interactive", strict = true }, { name = "batch", weight = 1 }]',
    )
    + target("plain-budget", f"{{ {_BUDGET} }},")
    + '[[target]]\nname = "typed"\npriority = [{ name = "interactive", weight = 1 }]\n'
    'limit = [{ dimension = "tokens", cap = 100_000, per = "1h" }]\n'
    '[[target]]\nname = "search"\npriority = [{ name = "interactive", weight = 1 }]\n'
    'prices.engine.web = { requests = "5000" }\nlimit = [{ dimension = "requests", cap = 100_000, per = "60s" }]\n'
)


_DATES = itertools.count(20_000_000)


def unique(prefix: str) -> str:
    """It ends like a date, so that a model has the sure price of its `prefix`."""
    return f"{prefix}-{next(_DATES)}"


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(key)} = {toml(it)}" for key, it in value.items()) + " }"
    return "[" + ", ".join(map(toml, value)) + "]" if isinstance(value, list) else json.dumps(value)


def toml_file(config: Table) -> str:
    text = "".join(f"{key} = {toml(it)}\n" for key, it in config.items() if key not in ("route", "upstream"))
    for name in ("route", "upstream"):
        for table in config[name]:
            text += f"\n[[{name}]]\n" + "".join(f"{key} = {toml(it)}\n" for key, it in table.items())
    return text


def write_secret(file: Path, text: str) -> None:
    """Replaces the file in one step, as a sidecar would."""
    new = file.with_suffix(".new")
    new.touch(0o600)
    new.write_text(text)
    new.replace(file)


class Cluster(Nodes):
    """Nodes whose access control is on."""

    admin_token = ""

    def run_ctl(self, servers: Any, *arguments: str) -> subprocess.CompletedProcess[str]:
        credential = ["--token-file", str(self.directory / "admin.token")] if self.admin_token else []
        return super().run_ctl(servers, *credential, *arguments)

    def text_of(self, *arguments: str) -> str:
        """What `weir ctl` prints for a person. It must succeed."""
        credential = ["--token-file", str(self.directory / "admin.token")] if self.admin_token else []
        command = [WEIR, "ctl", "--server", ",".join(self.seeds), *credential, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def add_principal(self, name: str, roles: str) -> str:
        """Its token, which is also written to NAME.token."""
        self.text_of("access", "set", name, "--roles", roles)
        token = self.text_of("access", "token", name)
        write_secret(self.directory / f"{name}.token", token)
        return token

    def key(self, name: str, *flags: str) -> str:
        return self.text_of("key", "create", name, *flags)

    def http(self, request: Request) -> Any:
        answer = fetch(self.ports[min(self.processes)], request.plus(bearer(self.admin_token)))
        if answer.status != 200:
            raise LookupError(answer)
        return answer.json()

    def ledger(self, target: str = "llm", **tenant: str) -> tuple[int, int]:
        """The settled and the estimated 10^-12 USD, of one tenant or of all."""
        rows = self.http(get(f"/v1/ledger?{urlencode({'target': target, **tenant})}"))["rows"]
        return sum(int(it["settled_pico_usd"]) for it in rows), sum(int(it["estimated_pico_usd"]) for it in rows)

    def expect_bill(self, pico_usd: int, target: str = "llm", **tenant: str) -> None:
        """Waits until the ledger has settled exactly this amount, and has estimated nothing."""

        def agrees() -> bool:
            if (booked := self.ledger(target, **tenant)) != (pico_usd, 0):
                raise LookupError(f"the ledger has {booked}")
            return True

        eventually(agrees, f"a bill of {pico_usd}", PATIENCE_S, every=0.01, despite=NOT_READY)

    def estimated(self, tenant: str) -> int:
        """What the ledger has estimated for this tenant, once there is such a booking."""
        return eventually(lambda: self.ledger(tenant=tenant)[1], "an estimated booking", PATIENCE_S, every=0.01)

    def spend_budget(self, tenant: str, target: str = "llm") -> None:
        self.text_of("adjust", target, tenant, "--id", unique("spent"), "--charge", "$1000")

    def grants(self, target: str) -> int:
        """The calls that have been admitted, and not yet released."""
        return int(self.http(get(f"/v1/target?target={target}&brief=true"))["target"]["grants"])

    def waiting(self) -> int:
        """The calls that wait for the target `llm`."""
        view = self.http(get("/v1/target?target=llm&brief=true"))["target"]
        return int(view["waiting"] + view["accounts"]["blocked"])

    def expect_waiting(self, calls: int) -> None:
        eventually(lambda: self.waiting() == calls, f"{calls} calls wait", 60, every=0.01)


@contextmanager
def cluster(directory: Path, policy: str = POLICY, nodes: int = 1) -> Iterator[Cluster]:
    directory.mkdir()
    weir = Cluster(directory, nodes)
    try:
        weir.start(*weir.ports)
        eventually(lambda: all(map(listens, weir.ports.values())), "nodes listen")
        weir.leader()
        weir.apply(policy)
        weir.add_principal("gateway", "client")
        weir.admin_token = weir.add_principal("admin", "cluster-admin")
        weir.text_of("access", "enable")
        yield weir
    finally:
        weir.kill(*weir.ports)


def routes(mock_port: int, *more: tuple[Table, Table]) -> Table:
    """A route to the mock for each API, and these further pairs of a route and its upstream."""
    pairs = [({"prefix": prefix, "api": api}, {"name": api}) for api, prefix in PREFIXES.items()] + list(more)
    tables: Table = {"route": [], "upstream": []}
    for route, upstream in pairs:
        name = upstream.get("name", f"{route['prefix'].split('/')[1]}.test")
        key = {} if "aws" in upstream else {"key_file": "provider.key"}
        tables["route"].append({"api": "openai", "target": "llm", "upstreams": [name], **route})
        tables["upstream"].append(
            {"name": name, "url": f"http://127.0.0.1:{mock_port}{route['prefix']}", **key, **upstream}
        )
    return tables


@dataclass
class Gateway:
    directory: Path
    config: Table
    port: int = field(default_factory=free_port)
    admin_port: int = field(default_factory=free_port)
    process: subprocess.Popen[bytes] = field(init=False)

    @property
    def file(self) -> Path:
        return self.directory / "gateway.toml"

    def write(self) -> None:
        addresses = {"listen": f"127.0.0.1:{self.port}", "admin_listen": f"127.0.0.1:{self.admin_port}"}
        self.file.write_text(toml_file(addresses | self.config))

    @contextmanager
    def running(self, before: Sequence[str] = ()) -> Iterator["Gateway"]:
        """Starts it, through the command `before` if there is one, and waits until it is ready."""
        self.write()
        command = [*before, WEIR, "gateway", "--config", self.file]
        with launched(command, self.directory / "gateway.log", {"PATH": os.environ["PATH"]}) as self.process:
            eventually(self.is_ready, "the gateway is ready", every=0.01, despite=(OSError,))
            yield self

    def is_ready(self) -> bool:
        assert self.process.poll() is None, self.log()
        return fetch(self.admin_port, get("/readyz")).status == 200

    def log(self) -> str:
        return (self.directory / "gateway.log").read_text(errors="replace")

    def reload(self) -> None:
        self.process.send_signal(signal.SIGHUP)

    def metrics(self) -> str:
        return fetch(self.admin_port, get("/metrics")).body.decode()

    def metric(self, name: str, **labels: str) -> float:
        """The sum of the series of weir_gateway_NAME that have these labels."""
        series = re.findall(rf"^weir_gateway_{name}(\{{.*\}})? (\S+)$", self.metrics(), re.MULTILINE)
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        return sum(float(value) for has, value in series if all(it in has for it in wanted))

    def expect_metric(self, name: str, value: float, **labels: str) -> None:
        eventually(lambda: self.metric(name, **labels) == value, f"{name} is {value}", PATIENCE_S, every=0.01)

    def memory(self, kind: str = "VmRSS") -> int:
        """In bytes. `VmHWM` is the most that has ever been resident."""
        return int(Path(f"/proc/{self.process.pid}/status").read_text().partition(f"{kind}:")[2].split()[0]) * 1024


def gateway(directory: Path, weir: Cluster, config: Table) -> Gateway:
    """A gateway that is not yet started. Its mode is `closed`, so that a busy machine lets no call out ungated."""
    directory.mkdir()
    write_secret(directory / "provider.key", PROVIDER_KEY + "\n")
    keys = {"aws_access_key_id": AWS_KEY_ID, "aws_secret_access_key": AWS_SECRET, "aws_session_token": AWS_TOKEN}
    write_secret(directory / "aws.ini", "[default]\n" + "".join(f"{name} = {it}\n" for name, it in keys.items()))
    access = {"servers": weir.seeds, "token_file": str(weir.directory / "gateway.token"), "mode": "closed"}
    return Gateway(directory, {"threads": 1, **config, "cluster": access | config.get("cluster", {})})


@dataclass(frozen=True)
class Certificates:
    """An authority, and its certificate for 127.0.0.1."""

    ca: Path
    cert: Path
    key: Path

    @classmethod
    def create(cls, directory: Path) -> "Certificates":
        command = [WEIR, "certs", "--dir", str(directory), "--node", "1", "--host", "127.0.0.1"]
        subprocess.run(command, capture_output=True, check=True)
        return cls(directory / "ca.crt", directory / "node-1.crt", directory / "node-1.key")

    def for_server(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.cert, self.key)
        return context

    def for_gateway(self) -> Table:
        return {"cert": str(self.cert), "key": str(self.key)}


@dataclass
class Rig:
    """One test's use of the shared processes. Its calls have their own tenant, and so their own bill."""

    weir: Cluster
    mock: Mock
    gateway: Gateway
    # It may name any tenant that begins with `t-`.
    service_key: str
    directory: Path
    stack: ExitStack
    tenant: str = field(default_factory=lambda: unique("t"))

    def signed(self, request: Request) -> Request:
        """With the service's key and this test's tenant, unless the request has its own."""
        defaults: Mapping[str, str] = bearer(self.service_key) | {"x-weir-tenant": self.tenant}
        return request.plus({**defaults, **request.headers})

    def send(self, request: Request) -> Answer:
        return fetch(self.gateway.port, self.signed(request))

    def send_plain(self, request: Request) -> Answer:
        """Without a key or a tenant, unless the request has them."""
        return fetch(self.gateway.port, request)

    def served(self, request: Request) -> Answer:
        answer = self.send(request)
        assert answer.status == 200, answer
        return answer

    def connect(self, data: bytes) -> Call:
        call = Call(self.gateway.port, data)
        self.stack.callback(call.hang_up)
        return call

    def open(self, request: Request) -> Call:
        return self.connect(bytes(self.signed(request)))

    def hold(self, request: Request, *, after_steps: int = 0) -> tuple[Call, Exchange]:
        """A call that has reached the mock, whose answer stops after these steps."""
        index = len(self.mock.received)
        self.mock.hold(after_steps=after_steps)
        return self.open(request), self.mock.exchange(index)

    def take_slot(self) -> Exchange:
        """Makes all calls to the model `solo` wait until this exchange is finished. Another tenant pays for it."""
        _, exchange = self.hold(ask(model="solo").plus({"x-weir-tenant": "t-holder"}))
        self.mock.invoice -= exchange.reply.pico_usd
        return exchange

    def queue(self, request: Request) -> Call:
        """A call that waits in the cluster, or has been answered."""
        before = self.weir.waiting()
        call = self.open(request)
        eventually(lambda: not call.is_silent() or self.weir.waiting() > before, "the call waits", every=0.005)
        return call

    def expect_exact_bill(self, tenant: str | None = None) -> None:
        assert self.mock.invoice > 0
        self.weir.expect_bill(self.mock.invoice, tenant=tenant or self.tenant)

    def stop_streams_with_their_callers(self, before: Sequence[str] = (), **config: object) -> Gateway:
        """Uses a gateway whose routes have `read_to_end = false`."""
        tables = [it | {"read_to_end": False} for it in routes(self.mock.port)["route"]]
        return self.use_own_gateway(route=tables, before=before, **config)

    def use_own_gateway(self, *more: tuple[Table, Table], before: Sequence[str] = (), **config: object) -> Gateway:
        """Sends the test's further calls through a new gateway, which has these further routes and settings."""
        new = gateway(self.directory / unique("gateway"), self.weir, routes(self.mock.port, *more) | config)
        self.gateway = self.stack.enter_context(new.running(before))
        return self.gateway
