/** The package as a whole: its manifests, the guide's programs, and what its core needs of a runtime. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { programs, project, runProgram } from "./support/guide.ts";
import { PACKAGE, ROOT, run } from "./support/index.ts";

test("the manifest in the root says the same as the package's", () => {
  type Manifest = Record<string, unknown> & { devDependencies: Record<string, string> };
  const essence = (folder: string): unknown => {
    const text = readFileSync(join(folder, "package.json"), "utf8").replaceAll("client/typescript/", "");
    const manifest = JSON.parse(text) as Manifest;
    return { ...manifest, description: "", scripts: {}, devDependencies: manifest.devDependencies.typescript };
  };
  assert.deepEqual(essence(ROOT), essence(PACKAGE));
});

test("the guide's other programs run", async () => {
  const cwd = project();
  for (const heading of ["Releasing", "Waiting elsewhere", "Gate an SDK"]) {
    for (const program of programs(heading)) assert.notEqual(await runProgram(cwd, program), "", heading);
  }
});

test("the core runs with nothing but the globals of the web", async () => {
  const program = `
    import { readFileSync } from "node:fs";
    import vm from "node:vm";
    const names = "AbortController Headers ReadableStream Response TextDecoder TextEncoder URL atob btoa console crypto performance";
    const context = vm.createContext({
      ...Object.fromEntries(names.split(" ").map((it) => [it, globalThis[it]])),
      setTimeout: (...args) => Number(setTimeout(...args)),
      clearTimeout,
      fetch(...args) { if (this !== undefined) throw new TypeError("Illegal invocation"); return fetch(...args); },
    });
    vm.runInContext("delete globalThis.FinalizationRegistry", context);
    const modules = new Map();
    const load = (url) => modules.get(url.href) ??
      modules.set(url.href, new vm.SourceTextModule(readFileSync(url, "utf8"), { context, identifier: url.href })).get(url.href);
    const core = load(new URL(import.meta.resolve("weir-client")));
    await core.link((name, parent) => load(new URL(name, parent.identifier)));
    await core.evaluate();
    const weir = new core.namespace.Weir({ servers: process.env.WEIR_SERVER, ungatedAfterMs: 60000 });
    const body = JSON.stringify({ model: "gpt-5", input: "Hi" });
    await (await weir.fetch({ target: "llm" })(process.env.MOCK_PROVIDER + "/v1/responses", { method: "POST", body })).json();
    console.log(await weir.close(30000), weir.stats().released);`;
  const flags = ["--experimental-vm-modules", "--input-type=module", "--eval", program];
  assert.equal((await run(process.execPath, flags, { cwd: PACKAGE, timeout: 60_000 })).stdout, "true 1\n");
});
