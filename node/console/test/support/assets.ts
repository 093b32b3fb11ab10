/** Serves the working files in place of those in the program, so that a change can be tried without building it. */

import { existsSync, readFileSync } from "node:fs";
import { extname, join, resolve } from "node:path";
import type { BrowserContext } from "playwright-core";
import { PACKAGE, ROOT } from "./process.ts";

const MEDIA_TYPES = new Map([
  [".html", "text/html; charset=utf-8"],
  [".css", "text/css; charset=utf-8"],
  [".js", "text/javascript; charset=utf-8"],
  [".svg", "image/svg+xml"],
]);

/** The node's Content-Security-Policy, from its source, since the program may be older than that. */
function policy(): string {
  const source = readFileSync(join(ROOT, "node/src/frontend/http/console.rs"), "utf8");
  const literal = /const POLICY: &str = "([^"]+)"/.exec(source)?.[1];
  if (literal === undefined) throw new Error("console.rs has no POLICY");
  return literal.replace(/\\\n\s*/g, "");
}

/** Does nothing unless CONSOLE_ASSETS names a directory. `base` is the address of the console. */
export async function serveWorkingFiles(context: BrowserContext, base: string): Promise<void> {
  const assets = process.env.CONSOLE_ASSETS;
  if (!assets) return;
  const headers = {
    "cache-control": "no-cache",
    "content-security-policy": policy(),
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "same-origin",
    "x-content-type-options": "nosniff",
  };
  const nameOf = (url: URL): string | undefined => {
    const path = url.origin + url.pathname;
    if (path === base) return "index.html";
    return path.startsWith(`${base}console/`) ? path.slice(`${base}console/`.length) : undefined;
  };
  await context.route(
    (url) => nameOf(url) !== undefined,
    (route) => {
      const path = resolve(PACKAGE, assets, nameOf(new URL(route.request().url())) ?? "");
      if (!existsSync(path)) return route.fulfill({ status: 404 });
      return route.fulfill({ headers, contentType: MEDIA_TYPES.get(extname(path)), body: readFileSync(path) });
    },
  );
}
