/** Processes, directories, ports and waiting. Most of it is shared with the tests of the TypeScript client. */

import { randomInt } from "node:crypto";
import { resolve } from "node:path";

export * from "../../../../client/typescript/test/support/process.ts";

export const PACKAGE = resolve(import.meta.dirname, "../..");

/**
 * The first of 50 ports below those that the system hands out, so that no connection takes one while its server is down.
 * If one is taken, the server ends, and its caller tries others.
 */
export function somePorts(): number {
  return 22_000 + 50 * randomInt(200);
}
