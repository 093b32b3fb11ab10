"""Changes of a TypeScript package that break programs, and those that do not."""

import pytest
from changes import Sample

SAMPLE = Sample(
    ["node", "typescript/list.ts"],
    {
        "package.json": '{"name": "weir-client", "exports": {".": "./client/typescript/dist/index.js"}}',
        "client/typescript/package.json": """
{"name": "weir-client", "type": "module", "exports": {"./jobs": "./dist/jobs.js", ".": "./dist/index.js"}}
""",
        "client/typescript/src/jobs.ts": "export function gate(): void {}",
        "client/typescript/src/index.ts": 'export { Weir, type Call, type Mode, type Stats } from "./client.js";',
        "client/typescript/src/client.ts": """
export type Mode = "open" | "closed";
export interface Call { target: string; tenant?: string }
export interface Stats { asks: number }
interface Receipt { price: number }
export class Weir {
  #secret = 1;
  private helper(): void {}
  /** @internal */
  inner(): void {}
  constructor(seeds: string[]) {}
  admit(call: Call, wait?: number): Promise<Receipt> { throw 1; }
  stats(): Stats { throw 1; }
  [Symbol.dispose](): void {}
}
""",
    },
)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ('"./jobs": "./dist/jobs.js", ', "", "exports weir-client/jobs"),
        ("export function gate", "export function guard", "weir-client/jobs:gate"),
        ("type Mode, ", "", "weir-client:Mode"),
        ("{ Weir,", "{ type Weir,", "value weir-client:Weir"),
        ("  stats()", "  private stats()", "Weir.stats"),
        ("[Symbol.dispose]", "close", "Weir.@dispose"),
        ("; tenant?: string", "", "Call.tenant"),
        ("tenant?", "tenant", "requires tenant"),
        ("target: string", "target: string; id: string", "requires id"),
        (", wait?: number", "", "admit(1)"),
        ("seeds: string[]", "seeds: string[], token: string", "requires argument 1"),
        ("price: number", "cost: number", "admit()<0>.price"),
        ("asks: number", "asks: string", "Stats.asks may be number"),
        ("asks: number", "asks?: number", "requires a check for undefined"),
        (' | "closed"', "", '"closed"'),
    ],
)
def test_a_break_is_named(old: str, new: str, named: str) -> None:
    assert named in SAMPLE.breaks({old: new})


def test_additions_and_private_changes_pass() -> None:
    changes = {
        '"closed"': '"closed" | "local"',
        "target: string": "target: string; id?: string",
        "asks: number": "asks: number; retries: number",
        "wait?: number": "patience?: number, signal?: AbortSignal",
        "#secret": "#hidden",
        "private helper()": "quota(tenant: string)",
        "inner()": "deeper()",
        "Receipt": "Released",
    }
    assert SAMPLE.breaks(changes) == ""
