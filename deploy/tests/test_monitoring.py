"""Alerts and dashboard name what exists, and work on the cluster of compose.yaml."""

import json
import os
import re
import urllib.parse

import pytest
import yaml

from support import CHART, DEPLOY, address_of, fetch, run, until

ROOT = DEPLOY.parent
RULES, RULE_TESTS = CHART / "monitoring/alerts.yaml", sorted(DEPLOY.glob("tests/alerts*.yaml"))
DASHBOARD = CHART / "monitoring/dashboard.json"
ALERTS = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
# Panels about what this test's cluster does not have.
MAY_BE_EMPTY = {"Errors", "Starts in regions, by source", "Certificates expire in"}
# A target for the panels about quotas and money. Its second call would be held, and its third is rejected.
QUOTAS = """
[[target]]
name = "quotas"
prices.model."*" = { requests = "1" }
priority = [{ name = "p", weight = 1 }]
limit = [
  { name = "running", dimension = "requests", kind = "slots", cap = 8, ttl = "5m" },
  { name = "trial", each = "tenant", dimension = "requests", cap = 1, per = "1h", enforce = false }]
"""
# A target for the panels about providers, and what its provider answers.
FOLLOWS = """
[[target]]
name = "follows"
provider = "openai"
"""
RESPONSE = "--status 200 --header x-ratelimit-limit-requests:600 --header x-ratelimit-remaining-requests:599"


def test_every_alert_passes_a_test():
    run("promtool", "check", "rules", RULES)
    run("promtool", "test", "rules", *RULE_TESTS)
    tested = {name for file in RULE_TESTS for name in re.findall(r"alertname: (\w+)", file.read_text())}
    assert tested == {rule["alert"] for rule in ALERTS}


@pytest.mark.parametrize("rule", ALERTS, ids=lambda rule: rule["alert"])
def test_an_alert_names_a_section(rule):
    page, anchor = rule["annotations"]["runbook"].split("#")
    headings = re.findall(r"^##+ (.+)", (ROOT / page).read_text(), re.MULTILINE)
    assert anchor in [re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings]


def test_every_metric_exists():
    # A test of the node holds these tables to real scrapes.
    known = set(re.findall(r"^\| `(weir_\w+)` \|", (ROOT / "docs/reference/metrics.md").read_text(), re.MULTILINE))
    named = set(re.findall(r"\b(weir_\w+?)(?:_bucket|_sum|_count)?\b", RULES.read_text() + DASHBOARD.read_text()))
    assert named - known == set()


def test_compose_mounts_files_that_exist():
    config = json.loads(run("docker-compose", "-f", DEPLOY / "compose.yaml", "config", "--format=json"))
    mounts = [mount for service in config["services"].values() for mount in service["volumes"]]
    assert [mount for mount in mounts if mount["type"] == "bind" and not os.path.isfile(mount["source"])] == []


@pytest.fixture
def compose(tmp_path, weir_image, prometheus_image):
    """compose.yaml without Grafana, on local images and with no way in or out."""
    node = {"image": weir_image, "dns": "127.0.0.1", "healthcheck": {"interval": "1s"}}
    override = tmp_path / "override.yaml"
    override.write_text(
        "networks: {weir: {internal: true}}\nservices:\n"
        f"  prometheus: {{image: '{prometheus_image}', dns: 127.0.0.1, ports: !reset []}}\n"
        + "".join(f"  node{number}: {json.dumps(node)}\n" for number in (1, 2, 3))
    )
    command = ["docker-compose", "-p", f"weir-test-{os.getpid()}", "-f", DEPLOY / "compose.yaml", "-f", override]
    try:
        run(*command, "up", "--wait", "--no-build", "--pull=never", "node1", "node2", "node3", "prometheus")
        yield lambda *arguments, **options: run(*command, *arguments, **options)
    finally:
        run(*command, "down", "--volumes", "--timeout=0")


def test_panels_fill_and_a_lost_quorum_is_noticed(compose):
    prometheus = address_of(compose("ps", "--quiet", "prometheus").strip())

    def ctl(words, **options):
        return compose("exec", "-T", "node1", "weir", "ctl", *words.split(), **options)

    def query(expression):
        for variable, value in {"$job": "weir", "$target": ".*", "$__rate_interval": "1m"}.items():
            expression = expression.replace(variable, value)
        answer = fetch(f"http://{prometheus}:9090/api/v1/query?query={urllib.parse.quote(expression)}")
        return json.loads(answer)["data"]["result"]

    ctl("apply -f /dev/stdin", input=(DEPLOY / "config/policy.toml").read_text())
    for outcome in ("ok --actual requests=1", "throttled"):
        grant = json.loads(ctl("admit openai/gpt-5 --tenant a --priority batch --cost requests=1 --output json"))
        ctl(f"release openai/gpt-5 {grant['grant']} --outcome {outcome}")
    ctl("apply -f /dev/stdin", input=QUOTAS)
    for _ in range(2):
        ctl("admit quotas")
    compose("exec", "-T", "node1", "sh", "-c", "! weir ctl admit quotas --cost requests=9")
    ctl("apply -f /dev/stdin", input=FOLLOWS)
    grant = json.loads(ctl("admit follows --label model=m --output json"))
    ctl(f"release follows {grant['grant']} {RESPONSE}")
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        print(title := panel["title"])
        for target in panel.get("targets", []):
            until(lambda target=target, title=title: query(target["expr"]) or title in MAY_BE_EMPTY)

    def alerts():
        return {series["metric"]["alertname"] for series in query("ALERTS")}

    expected = {"WeirNodeDown", "WeirNoLeader"}
    until(lambda: not expected & alerts())
    compose("kill", "node2", "node3")
    until(lambda: expected <= alerts())
