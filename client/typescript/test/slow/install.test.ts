/** The package as users get it, outside the checkout. */

import assert from "node:assert/strict";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { programs, runProgram } from "../support/guide.ts";
import { directory, PACKAGE, ROOT, run } from "../support/index.ts";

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
