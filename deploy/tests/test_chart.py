"""What the chart renders and refuses."""

import json
import tomllib

import pytest
import yaml

from support import CHART, CommandError, run

REQUIRED = {"image": {"repository": "weir"}, "insecure": True}
MONITORED = {"monitoring": {"podMonitor": True, "alerts": True, "dashboard": True, "labels": {"release": "main"}}}


def render(values):
    text = run("helm", "template", "weir", CHART, "--values=-", input=json.dumps(REQUIRED | values))
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(text) if item}


def test_helm_finds_nothing():
    run("helm", "lint", "--strict", CHART, "--values=-", input=json.dumps(REQUIRED | MONITORED))


@pytest.mark.parametrize(
    ("values", "field"),
    [
        ({"founders": 2}, "founders"),
        ({"nodes": 2}, "nodes: must be at least"),
        ({"shards": 257}, "shards"),
        ({"replicaCount": 5}, "replicaCount"),
        ({"insecure": False}, "tls.secretName"),
        ({"tls": {"secretName": "both"}}, "tls.secretName"),
        ({"image": {}}, "image.repository"),
        ({"nodes": 1, "founders": 1, "rejoin": [1]}, "rejoin"),
    ],
)
def test_a_wrong_value_is_named(values, field):
    with pytest.raises(CommandError, match=field):
        render(values)


def test_founders_found_and_the_others_join():
    files = render({"nodes": 4, "rejoin": [2], "zones": {"ofNodes": ["a", 'b"']}})["ConfigMap", "weir"]["data"]
    nodes = [tomllib.loads(text) for text in files.values()]
    assert [len(node["cluster"].get("member", [])) for node in nodes] == [3, 0, 3, 0]
    assert nodes[1]["cluster"]["join"] == [nodes[other]["node"]["peer"] for other in (0, 2, 3)]
    assert [node["node"].get("zone") for node in nodes] == ["a", 'b"', None, None]


def test_settings_arrive_as_written():
    rendered = render({"config": {"a": {"number": 10_000_000, "text": 'x: "$(NODE_ID)"'}}})
    (container,) = rendered["StatefulSet", "weir"]["spec"]["template"]["spec"]["containers"]
    assert container["env"][-2:] == [
        {"name": "WEIR__A__NUMBER", "value": "10000000"},
        {"name": "WEIR__A__TEXT", "value": 'x: "$$(NODE_ID)"'},
    ]


def test_alerts_and_dashboard_arrive_whole():
    rendered = render(MONITORED)
    rules, dashboard = rendered["PrometheusRule", "weir"], rendered["ConfigMap", "weir-dashboard"]
    assert rules["metadata"]["labels"]["release"] == "main"
    assert rules["spec"] == yaml.safe_load((CHART / "monitoring/alerts.yaml").read_text())
    assert dashboard["data"]["weir.json"] == (CHART / "monitoring/dashboard.json").read_text()
