// Prints the changes between two OpenAPI documents that can break a caller, and fails if there are any:
// `node main.js BEFORE.json AFTER.json`.

import { readFileSync } from "node:fs";
import { breakingChanges } from "./rules.js";

const [before, after] = process.argv.slice(2).map((file) => JSON.parse(readFileSync(file, "utf8")));
const changes = breakingChanges(before, after);
for (const change of changes) console.error(change);
process.exitCode = changes.length > 0 ? 1 : 0;
