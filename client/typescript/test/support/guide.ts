/** Runs the programs of the guide, with the addresses of the tests' servers. */

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { directory, PACKAGE, ROOT, run } from "./index.ts";

/** The code blocks under a heading. */
export function programs(heading: string): string[] {
  const page = readFileSync(join(ROOT, "docs/guides/typescript.md"), "utf8");
  const section = page.split(/^#+ /m).find((it) => it.startsWith(`${heading}\n`)) ?? "";
  const found = [...section.matchAll(/^```ts\n(.*?)^```/gms)].map((it) => it[1] ?? "");
  assert.ok(found.length > 0, heading);
  return found;
}

/** A project that has the package and what its tests have. */
export function project(): string {
  const path = directory();
  mkdirSync(join(path, "node_modules"));
  symlinkSync(PACKAGE, join(path, "node_modules/weir-client"));
  for (const it of ["@temporalio", "bullmq", "openai"])
    symlinkSync(join(PACKAGE, "node_modules", it), join(path, "node_modules", it));
  writeFileSync(join(path, "package.json"), '{"type": "module"}');
  return path;
}

/** Returns what it prints. */
export async function runProgram(cwd: string, program: string, ports: Record<string, number> = {}): Promise<string> {
  const moved = program
    .replaceAll("127.0.0.1:7400", process.env.WEIR_SERVER?.split(",")[0] ?? "")
    .replaceAll("http://127.0.0.1:7500", process.env.MOCK_PROVIDER ?? "")
    .replace(/\b(6379|7233)\b/g, (it) => String(ports[it]));
  writeFileSync(join(cwd, "main.mts"), moved);
  const { stdout, stderr } = await run(process.execPath, ["main.mts"], { cwd, timeout: 60_000 });
  assert.doesNotMatch(stderr, /^weir: .*(ungated|never|estimate)/m);
  return stdout;
}
