/** Starts the cluster with traffic that all test files share, unless CONSOLE_URL names one. */

import { dev } from "./cluster.ts";

const ends: (() => unknown)[] = [];

export async function globalSetup(): Promise<void> {
  delete process.env.WEIR_TOKEN;
  // One node has no elections, which on a busy machine would fail requests in any test.
  process.env.CONSOLE_URL ??= (await dev({ after: (end) => ends.push(end) }, "--traffic", "--nodes", "1")).url;
}

export async function globalTeardown(): Promise<void> {
  for (const end of ends) await end();
}
