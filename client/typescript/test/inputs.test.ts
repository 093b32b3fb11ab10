/** What is refused before any node is asked. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Weir } from "weir-client";
import { readTicket, ticketText } from "../dist/call/ticket.js";
import { Trail } from "../dist/call/trail.js";
import { ONE, Probe } from "./support/index.ts";

test("wrong options name their field and the remedy", () => {
  const cases: [object, string, RegExp][] = [
    [{ servers: [] }, "servers", /WEIR_SERVER/],
    [{ servers: "localhost" }, "servers", /host:port/],
    [{ servers: ["grpc://a:1"] }, "servers", /host:port/],
    [{ servers: ["a:99999"] }, "servers", /host:port/],
    [{ servers: ["https://me:secret@a:1"] }, "servers", /^(?!.*secret).*token/],
    [{ server: "a:1" }, "server", /did you mean servers/],
    [{ ungated_after: 3 }, "ungated_after", /did you mean ungatedAfterMs/],
    [{ ungatedAfterMs: "3s" }, "ungatedAfterMs", /number/],
    [{ tryTimeoutMs: NaN }, "tryTimeoutMs", /from 1 to 10000/],
    [{ servers: ["127.0.0.1.test:7400"], token: "secret" }, "token", /in the clear/],
    [{ mode: "fail" }, "mode", /open, local, closed/],
    [{ mode: "local" }, "localShare", /needed/],
    [{ localShare: 0.5 }, "localShare", /mode/],
    [{ token: "secret\nx: y" }, "token", /^(?!.*secret)/s],
  ];
  for (const [options, field, message] of cases) {
    assert.throws(() => new Weir(options), { name: "InvalidError", field, message });
  }
  assert.doesNotThrow(() => new Weir({ servers: "[::1]:7400, https://weir.test/prefix/", token: "abc\n" }));
});

test("a wrong call never goes out, not even in an outage", async (t) => {
  const probe = new Probe(t, { ungatedAfterMs: 0 });
  probe.cut();
  const cases: [object, string][] = [
    [{ target: "" }, "target"],
    [{ tenant: 7 }, "tenant"],
    [{ tenant: "é".repeat(65) }, "tenant"],
    [{ id: "\ud83d" }, "id"],
    [{ cost: {} }, "cost"],
    [{ cost: { requests: 0 } }, "cost"],
    [{ cost: new Map([["requests", 1]]) }, "cost"],
    ...[1.5, -1, NaN, 2 ** 53, "1", 1n].map((tokens): [object, string] => [{ cost: { tokens } }, "cost.tokens"]),
    [{ costMax: { requests: 0 } }, "costMax.requests"],
    [{ cost_max: ONE }, "cost_max"],
    [{ labels: { model: "a\nb" } }, "labels.model"],
    [{ deadlineMs: -1 }, "deadlineMs"],
  ];
  for (const [fields, field] of cases) {
    await assert.rejects(probe.weir.admit({ target: "t", cost: ONE, ...fields }), {
      name: "InvalidError",
      field,
    });
  }
  const other = ticketText({ target: "other", tenant: "default", id: "1", asked: [], heldUntil: 0 });
  for (const ticket of ["", "js1.!", "js1.e30", other]) {
    await assert.rejects(probe.weir.tryAdmit({ target: "t", cost: ONE }, { ticket }), { field: "ticket" });
  }
  assert.deepEqual(probe.sent, []);
});

test("a ticket holds the longest names", () => {
  for (const name of ['"'.repeat(128), "😀".repeat(32)]) {
    const asked = [1, 2].map(() => ({ attempt: crypto.randomUUID(), sequence: 100_000 }));
    const ticket = { target: name, tenant: name, id: name, asked, heldUntil: Date.now() };
    assert.match(ticketText(ticket), /^[\w.-]+$/);
    assert.deepEqual(readTicket("ticket", ticketText(ticket)), ticket);
  }
});

test("a new attempt begins before the numbers run out, and early if that leaves no grant behind", () => {
  for (const [isDeferred, highest] of [
    [true, 50_000],
    [false, 100_000],
  ] as const) {
    const trail = new Trail([], undefined, false);
    let last = trail.next();
    for (const { attempt } = last; last.attempt === attempt;) {
      assert.ok(last.sequence <= highest);
      if (isDeferred) trail.decided("declined");
      last = trail.next();
    }
    assert.deepEqual(
      trail.asked.map((it) => it.sequence),
      [highest, 2],
    );
  }
});
