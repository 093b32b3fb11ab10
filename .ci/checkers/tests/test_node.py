"""Changes of the node's routes, of the generated references and of frozen fixtures."""

import pytest
from changes import Sample, python

ROUTES = Sample(
    python("list_routes.py"),
    {
        "node/src/frontend/http/mod.rs": '"/v1/admit" => admit(),\nlet paths = ["/v1/admit"];',
        "node/src/frontend/http/check.rs": 'pub(super) const PATH: &str = "/v1/check";',
        "node/src/frontend/http/operators/routes.rs": 'Get "/v1/target" Read;\nPut "/v1/target" Write;',
        "proto/src/operators.rs": 'http Post "/v1/drain" AtNode;',
    },
)
REFERENCES = Sample(
    python("list_references.py"),
    {
        "docs/reference/cli.md": """
| command | what it does |
|---|---|
| [`weir dev`](#weir-dev) | Runs. |

## `weir dev`

| argument | default | meaning |
|---|---|---|
| `-n`, `--nodes <NODES>` | `3` | One \\| three. |

### `weir ctl apply`

- `-f`, `--file <FILE>` (required): The file.
- `--check`: Only validates.

It also takes these flags of [`weir server`](#weir-server): `--config`, `--edge`.
""",
        "docs/reference/config.md": """
## `[node]`

| key | type | default | variable, flag |
|---|---|---|---|
| `id` | integer | `1` | `WEIR__NODE__ID` |
""",
        "docs/reference/policy.md": """
## `[[target]]`

| key | kind | range | default |
|---|---|---|---|
| `blocks` | choice | on, off | on |
""",
        "docs/reference/metrics.md": """
| metric | type | labels |
|---|---|---|
| `weir_calls_total` | counter | `target`, `outcome` |
""",
        "docs/reference/gateway-config.md": """
| key | default | meaning |
|---|---|---|
| `route.prefix` | `"/"` | The path. |
""",
        "docs/reference/gateway.md": """
| `api` | paths |
|---|---|
| `openai` | `responses`, `embeddings` |

| header | meaning |
|---|---|
| `x-weir-tenant` | The tenant. |

| status | `x-weir-reason` |
|---|---|
| 404 | `no_route` |
""",
    },
)
FIXTURES = Sample(
    python("list_fixtures.py"),
    {
        "raft/tests/fixtures/v1/log": "frozen",
        "admission/tests/fixtures/coverage.txt": "excused",
        "node/history/src/row.rs": r"""
    fn the_bytes_are_frozen() {
        for it in rows {
        }
        let row = b"\x02\x01t";
    }

    fn damage_is_refused() {
        let row = b"junk";
    }
""",
    },
)
GATEWAY = Sample(
    python("list_gateway.py"),
    {
        "node/gateway/src/config/keys.rs": """
const TABLES: [(&str, &[&str]); 2] = [
    ("", &[
        "listen", "tls",
    ]),
    ("tls", &["cert", "key"]),
];
const SECRETS: [(&str, &[&str]); 1] = [
    ("tls", &["password"]),
];
""",
        "node/gateway/src/refusal.rs": 'Cause::NoRoute => "no_route",',
        "node/gateway/src/call/mod.rs": 'headers.insert("x-weir-ungated", yes);',
        "node/gateway/src/call/tests.rs": 'headers.insert("x-weir-ungated", no); get("x-weir-typo");',
    },
)


@pytest.mark.parametrize(
    ("sample", "old", "new", "named"),
    [
        (ROUTES, '"/v1/admit" => admit(),', "", "/v1/admit"),
        (ROUTES, "/v1/check", "/v1/ask", "/v1/check"),
        (ROUTES, "Put ", "// Put ", 'Put "/v1/target"'),
        (ROUTES, "/v1/drain", "/v1/empty", 'Post "/v1/drain"'),
        (REFERENCES, "`weir dev`", "`weir try`", "weir dev"),
        (REFERENCES, "ctl apply", "ctl put", "weir ctl apply"),
        (REFERENCES, "`-f`, ", "", "apply accepts -f"),
        (REFERENCES, "`--check`", "`--check` (required)", "requires --check"),
        (REFERENCES, ", `--edge`", "", "apply accepts --edge"),
        (REFERENCES, "`-n`, ", "", "accepts -n"),
        (REFERENCES, "`3`", "required", "requires --nodes"),
        (REFERENCES, "`[node]`", "`[server]`", "[node] has the key `id`"),
        (REFERENCES, "integer", "text", "of the type integer"),
        (REFERENCES, "`WEIR__NODE__ID`", "", "WEIR__NODE__ID"),
        (REFERENCES, "on, off", "on", "may be off"),
        (REFERENCES, "counter", "gauge", "is a counter"),
        (REFERENCES, ", `outcome`", "", "the label outcome"),
        (REFERENCES, "route.prefix", "route.path", "has the key route.prefix"),
        (REFERENCES, '`"/"`', "required", "requires route.prefix"),
        (REFERENCES, ", `embeddings`", "", "has embeddings in its paths"),
        (REFERENCES, "x-weir-tenant", "x-weir-user", "reads the header x-weir-tenant"),
        (REFERENCES, "404", "400", "404 for no_route"),
        (FIXTURES, "frozen", "thawed", "v1/log"),
        (FIXTURES, "x02", "x03", r'freezes b"\x02\x01t"'),
        (GATEWAY, '"listen", ', "", "the key listen"),
        (GATEWAY, ', "key"', "", "the key tls.key"),
        (GATEWAY, "no_route", "not_found", "the reason no_route"),
        (GATEWAY, '"x-weir-ungated", yes', '"x-weir-open", yes', "the header x-weir-ungated"),
    ],
)
def test_a_break_is_named(sample: Sample, old: str, new: str, named: str) -> None:
    assert named in sample.breaks({old: new})


@pytest.mark.parametrize(
    ("sample", "changes"),
    [
        (ROUTES, {"Write;": 'Write;\nGet "/v1/more" More;', "Get ": "Get    "}),
        (
            REFERENCES,
            {"<NODES>": "<COUNT>", "Runs.": "Starts.", "on, off": "on, off, auto", "`target`": "`a`, `target`"},
        ),
        (FIXTURES, {"excused": "covered", "junk": "rubbish"}),
        (GATEWAY, {'"cert"': '"ca", "cert"', "password": "phrase", "NoRoute": "Lost", "typo": "slip"}),
    ],
)
def test_additions_and_private_changes_pass(sample: Sample, changes: dict[str, str]) -> None:
    assert sample.breaks(changes) == ""
