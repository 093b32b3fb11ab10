/** The responses that all clients share, from the gated `fetch` to the ledger. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Scanner } from "../dist/provider/scanner.js";
import { parsed } from "../dist/util/index.js";
import { ledger, ROOT, target, touchy } from "./support/index.ts";

type Row = Record<"name" | "provider" | "path" | "model" | "content_type" | "prices", string> & {
  status: number;
  headers: Record<string, string>;
  body?: string;
  body_base64?: string;
  forwarded: Record<string, unknown>;
  use_stated_cost: boolean;
  pico_usd: number;
  estimated: string | null;
};

const lines = readFileSync(join(ROOT, "client/conformance/usage.jsonl"), "utf8").trim().split("\n");
/** Each row gets a deployment of its model for its prices, and a tenant of the same name. */
const ROWS = lines.map((line) => JSON.parse(line) as Row).map((row, at) => ({ ...row, own: `row${at}-${row.model}` }));

const bytesOf = (row: Row) =>
  Buffer.from(row.body ?? row.body_base64 ?? "", row.body === undefined ? "base64" : "utf8");

/** A request that names the model where the row's API has it. */
function requestBody(path: string, model: string): FormData | string {
  if (path.endsWith("/ocr")) return JSON.stringify({ model, document: { document_url: "a.pdf" } });
  if (path.endsWith("/v1/chat")) return JSON.stringify({ model, message: "Hello" });
  if (!path.includes("/audio/"))
    return JSON.stringify({ model: path.includes(model) ? undefined : model, input: "Hello" });
  const form = new FormData();
  form.append("file", new File(["sound"], "a.mp3"));
  form.append("model", model);
  return form;
}

test("each response forwards its parts, in chunks of any size", () => {
  for (const row of ROWS) {
    for (const size of [1, 7, Infinity]) {
      const [scanner, bytes] = [new Scanner(row.status), bytesOf(row)];
      for (let at = 0; at < bytes.length; at += size) scanner.feed(bytes.subarray(at, at + size));
      const { usage, error, service_tier, output_bytes, background } = scanner.finish(true);
      const found = { usage: parsed(usage ?? ""), error, service_tier, output_bytes, background };
      assert.deepEqual(JSON.parse(JSON.stringify(found)), row.forwarded, row.name);
    }
  }
});

for (const isGated of [true, false]) {
  test(`each response is booked at its amount when its call is ${isGated ? "gated" : "ungated"}`, async (t) => {
    for (const usesStatedCost of [false, true]) {
      const rows = ROWS.filter((it) => it.use_stated_cost === usesStatedCost);
      const prices = rows.map((it) => `prices.model.${it.own} = ${it.prices}`).join("\n");
      const budget = 'name = "budget", each = "tenant", kind = "fixed", per = "month", cap = "$100"';
      const name = await target([budget], `provider = "any"\nuse_stated_cost = ${String(usesStatedCost)}\n${prices}`);
      const probe = touchy(t);
      if (!isGated) probe.cut();
      for (const row of rows) {
        const init = { status: row.status, headers: { ...row.headers, "content-type": row.content_type } };
        const provider = () => Promise.resolve(new Response(bytesOf(row), init));
        const path = row.path.replace(new RegExp(`(?<=/models?/)${row.model}`), row.own);
        const gated = probe.weir.fetch({ target: name, tenant: row.own, fetch: provider });
        await (
          await gated(`https://${row.provider}${path}`, { method: "POST", body: requestBody(path, row.own) })
        ).text();
      }
      probe.mend();
      assert.ok(await probe.weir.flush(30_000));
      assert.equal(probe.weir.stats().ungated, isGated ? 0 : rows.length);
      const booked = await ledger(name);
      for (const { name, own, estimated: cause, pico_usd: known } of rows) {
        const { settled = 0, estimated = 0 } = booked[own] ?? {};
        if (cause === null) assert.deepEqual([settled, estimated], [known, 0], name);
        else if (cause === "default_price") assert.deepEqual([settled, estimated], [0, known], name);
        else assert.ok(settled === 0 && estimated >= Math.max(known, 1), `${name}: ${settled} and ${estimated}`);
      }
    }
  });
}
