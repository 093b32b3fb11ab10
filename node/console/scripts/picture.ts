/**
 * Writes docs/images/console.png: `WEIR_BIN=target/debug/weir node node/console/scripts/picture.ts`, after `bash .ci/console`.
 *
 * It takes six minutes, since the sample fleet has to fill the charts. CONSOLE_URL names a `weir dev --traffic` that has run that long.
 * The picture in the repository has the font Inter, which the console uses on Linux if it is installed.
 */

import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { dev, launch, Tab } from "../test/support/index.ts";
import { ROOT } from "../test/support/process.ts";

const BYTES_MAX = 250_000;
const FILLING_MS = 6 * 60_000;
const path = join(ROOT, "docs/images/console.png");
const ends: (() => unknown)[] = [];
const scope = { after: (end: () => unknown) => ends.push(end) };

try {
  const url = process.env.CONSOLE_URL ?? (await sleep(FILLING_MS, (await dev(scope, "--traffic")).url));
  const tab = await Tab.open(scope, await launch(scope, "--disable-lcd-text"), url, {
    viewport: { width: 1440, height: 900 },
  });
  await tab.go("#/target?name=demo/assistant");
  await tab.sees("binds");
  await tab.page.getByRole("group", { name: /^Calls/ }).hover({ position: { x: 270, y: 80 } });
  await tab.page.screenshot({ path });
  if (statSync(path).size > BYTES_MAX) throw new Error(`${path} has more than ${BYTES_MAX} bytes`);
} finally {
  for (const end of ends.reverse()) await end();
}
