/** The package as users get it, outside the checkout. */

import assert from "node:assert/strict";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { programs, project, runProgram } from "./support/guide.ts";
import { directory, PACKAGE, ROOT, run } from "./support/index.ts";

const QUIET = ["--no-audit", "--no-fund", "--prefer-offline", "--loglevel=error"];

/** A copy of the sources, so that building does not disturb the other tests. */
function checkout(): string {
  const path = directory();
  for (const it of ["package.json", ".gitignore"]) cpSync(join(ROOT, it), join(path, it));
  for (const it of ["src", "package.json", "tsconfig.build.json"])
    cpSync(join(PACKAGE, it), join(path, "client/typescript", it), { recursive: true });
  return path;
}

async function installsAndRuns(source: string): Promise<string> {
  const [cwd, [first = ""]] = [directory(), programs("Gate a call")];
  writeFileSync(join(cwd, "package.json"), "{}");
  await run("npm", ["install", ...QUIET, source], { cwd });
  assert.ok(first.trim().split("\n").length <= 10);
  assert.match(await runProgram(cwd, first), /^200$/m);
  const lock = JSON.parse(readFileSync(join(cwd, "package-lock.json"), "utf8")) as { packages: object };
  assert.deepEqual(Object.keys(lock.packages), ["", "node_modules/weir-client"]);
  return cwd;
}

test("the manifest in the root says the same as the package's", () => {
  type Manifest = Record<string, unknown> & { devDependencies: Record<string, string> };
  const essence = (folder: string): unknown => {
    const text = readFileSync(join(folder, "package.json"), "utf8").replaceAll("client/typescript/", "");
    const manifest = JSON.parse(text) as Manifest;
    return { ...manifest, description: "", scripts: {}, devDependencies: manifest.devDependencies.typescript };
  };
  assert.deepEqual(essence(ROOT), essence(PACKAGE));
});

test("it installs from a packed file", async () => {
  const cwd = join(checkout(), "client/typescript");
  symlinkSync(join(PACKAGE, "node_modules"), join(cwd, "node_modules"));
  const { stdout } = await run("npm", ["pack", "--silent"], { cwd });
  await installsAndRuns(join(cwd, stdout.trim()));
});

test("it installs from a git URL, with types that need only those of the web", async () => {
  const repository = checkout();
  const git = (...args: string[]) =>
    run("git", ["-c", "user.name=test", "-c", "user.email=test@example.com", ...args], { cwd: repository });
  for (const args of [["init"], ["add", "."], ["commit", "--message=all"]]) await git(...args);
  const cwd = await installsAndRuns(`git+file://${repository}`);
  const options = ["--strict", "--noEmit", "--module", "nodenext", "--lib", "es2022,dom", "--skipDefaultLibCheck"];
  await run(join(PACKAGE, "node_modules/.bin/tsc"), [...options, "main.mts"], { cwd }).catch((it: unknown) =>
    assert.fail((it as { stdout: string }).stdout),
  );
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
