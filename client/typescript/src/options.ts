/** The options of a client, and their checks. */

import { invalid } from "./errors.js";
import { RETRY_MAX_MS, SERVERS_MAX, TOKEN_BYTES_MAX, TRY_TIMEOUT_MS, UNGATED_AFTER_MS } from "./limits.js";
import * as check from "./util/check.js";

/** What becomes of calls in an outage: all go out, those within this client's share do, or none. */
export type Mode = "open" | "local" | "closed";

export interface Options {
  /** Nodes as `host:port` or as URLs, in a list or with commas, the nearest first. Default: `WEIR_SERVER`. */
  readonly servers?: string | readonly string[] | undefined;
  /** Without TLS it is sent only to loopback addresses. Default: `WEIR_TOKEN`, or none. */
  readonly token?: string | undefined;
  /** Default: `open`. */
  readonly mode?: Mode | undefined;
  /** This client's part of each cap in the mode `local`, which needs it: 0.000001 to 1. */
  readonly localShare?: number | undefined;
  /** The silence after which the mode decides, up to an hour. Default: 3000. */
  readonly ungatedAfterMs?: number | undefined;
  /** How long one node may take to answer, from 1 to 10,000. Default: 1000. */
  readonly tryTimeoutMs?: number | undefined;
  /** Reaches the nodes, for example with a client certificate. Default: the global `fetch` as it is now. */
  readonly fetch?: typeof fetch | undefined;
  /** Gets warnings, such as that of an outage. Default: `console.warn`. */
  readonly onWarning?: ((message: string) => void) | undefined;
}

/** Options that are checked and complete. */
export interface Settings extends Required<Omit<Options, "servers" | "token">> {
  readonly servers: readonly string[];
  readonly token: string | undefined;
}

const KNOWN = ["servers", "token", "mode", "localShare", "ungatedAfterMs", "tryTimeoutMs", "fetch", "onWarning"];

const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/;

export function settingsOf(options: Options): Settings {
  check.fields("the options", options, KNOWN);
  const mode = check.optional("mode", options.mode, check.oneOf<Mode>("open", "local", "closed")) ?? "open";
  const localShare = check.optional("localShare", options.localShare, check.range(1e-6, 1));
  if (mode === "local" && localShare === undefined) {
    throw invalid("localShare", 'is needed in the mode "local": give each of 4 clients 0.25');
  }
  if (mode !== "local" && localShare !== undefined) throw invalid("localShare", 'needs mode: "local"');
  check.optional("fetch", options.fetch, check.callable);
  check.optional("onWarning", options.onWarning, check.callable);
  const servers = serversOf(options.servers ?? environment("WEIR_SERVER"));
  const token = check.optional("token", options.token ?? environment("WEIR_TOKEN"), tokenOf);
  const exposed = servers.find((it) => it.startsWith("http:") && !LOOPBACK.test(new URL(it).hostname));
  if (token !== undefined && exposed) throw invalid("token", `would travel to ${exposed} in the clear; use https://`);
  return {
    servers,
    token,
    mode,
    localShare: localShare ?? 0,
    ungatedAfterMs:
      check.optional("ungatedAfterMs", options.ungatedAfterMs, check.range(0, 3_600_000)) ?? UNGATED_AFTER_MS,
    tryTimeoutMs: check.optional("tryTimeoutMs", options.tryTimeoutMs, check.range(1, RETRY_MAX_MS)) ?? TRY_TIMEOUT_MS,
    // Taken now, so that a program may put a gated `fetch` in the global one's place.
    fetch: options.fetch ?? fetch,
    onWarning: options.onWarning ?? ((message) => console.warn(`weir: ${message}`)),
  };
}

function environment(name: string): string | undefined {
  try {
    return (globalThis as { process?: { env: Record<string, string | undefined> } }).process?.env[name] || undefined;
  } catch {
    // Deno throws without the permission.
    return undefined;
  }
}

function tokenOf(field: string, value: unknown): string {
  const token = typeof value === "string" ? value.trim() : "";
  if (/^[!-~]+$/.test(token) && token.length <= TOKEN_BYTES_MAX) return token;
  throw invalid(field, `must be 1 to ${TOKEN_BYTES_MAX} visible ASCII characters`);
}

function serversOf(value: unknown): string[] {
  const all: unknown = typeof value === "string" ? value.split(",") : value;
  if (!Array.isArray(all) || all.length === 0 || all.length > SERVERS_MAX) {
    throw invalid("servers", `must name 1 to ${SERVERS_MAX} nodes, as in ["127.0.0.1:7400"]; or set WEIR_SERVER`);
  }
  return [...new Set(all.map(urlOf))];
}

function urlOf(server: unknown): string {
  const text = typeof server === "string" ? server.trim() : "";
  const full = /^[^/]+:\d+$/.test(text) ? `http://${text}` : text;
  const url = /^https?:\/\//i.test(full) && URL.canParse(full) ? new URL(full) : undefined;
  if (text.includes("@")) throw invalid("servers", "must have no credentials; use the option token");
  if (!url || url.search || url.hash) {
    throw invalid("servers", `must be host:port or a URL such as https://weir:7400, not ${check.shown(server)}`);
  }
  return url.origin + url.pathname.replace(/\/+$/, "");
}
