/** The driver of this package for the conformance suite. client/conformance/README.md has the protocol. */

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { setDefaultCACertificates } from "node:tls";
import { DeniedError, InvalidError, Weir, WeirError, type Call, type Grant, type Mode, type Units } from "weir-client";

interface Command {
  seq: number;
  op: string;
  servers?: string[];
  token?: string;
  ca?: string;
  mode?: Mode;
  ungated_after_ms?: number;
  local_share?: number;
  call: Omit<Call, "costMax" | "deadlineMs"> & { cost_max?: Units; deadline_ms?: number };
  url: string;
  urls: Record<string, string>;
  webhook?: string;
  body: string;
  provider?: string;
  cost?: Units;
  cost_max?: Units;
  end?: "settle" | "throw" | "not_sent" | "connection_failed";
  actual?: Units;
  ticket?: string;
  of: number;
  workers: number;
  for_ms: number;
}

type Answer = Record<string, unknown>;

class OwnError extends Error {}

const NAMED = ["never_fits", "deadline", "queue_full", "id_conflict", "target_unknown", "unavailable", "overloaded"];
const waiting = new Map<number, AbortController>();
let weir: Weir;

function callOf({ call }: Command): Call {
  const { target, tenant, priority, cost, labels, id, upstreams, avoid, affinity } = call;
  const renamed = { costMax: call.cost_max, deadlineMs: call.deadline_ms };
  return { target, tenant, priority, cost, labels, id, upstreams, avoid, affinity, ...renamed };
}

function open(command: Command): Answer {
  const { servers, token, mode, ca } = command;
  // As NODE_EXTRA_CA_CERTS does. The global `fetch` presents no certificate, so the token is the credential.
  if (ca) setDefaultCACertificates([readFileSync(ca, "utf8")]);
  weir = new Weir({
    servers: ca ? servers?.map((it) => `https://${it}`) : servers,
    token,
    mode,
    ungatedAfterMs: command.ungated_after_ms,
    localShare: command.local_share,
  });
  return { result: "ok", features: ["tls", "transport"] };
}

async function send(grant: Grant, command: Command): Promise<Answer> {
  const { url, end, actual, webhook } = command;
  if (end === "not_sent" || end === "connection_failed") {
    if (end === "not_sent") grant.notSent();
    else grant.connectionFailed();
    return { result: "not_sent", ungated: grant.ungated, upstream: grant.upstream };
  }
  await (await fetch(grant.upstream === undefined ? url : `${url}/${grant.upstream}`)).text();
  if (webhook) await fetch(webhook);
  const { ungated, upstream } = grant;
  const remaining = Object.fromEntries(grant.remaining.map((it) => [it.limit, it.remaining]));
  const answer = { result: "sent", ungated, upstream, remaining };
  if (end === "throw") throw new OwnError("the driver's own", { cause: answer });
  grant.settle(actual);
  return answer;
}

/** Reads the response to its end. The answer has no `body` if that breaks off. */
async function post(send: typeof fetch, url: string, { body }: Command, signal: AbortSignal): Promise<Answer> {
  const response = await send(url, { method: "POST", headers: { "content-type": "application/json" }, body, signal });
  const [status, reason] = [response.status, response.headers.get("x-weir-reason")];
  return { result: "answered", status, reason, body: await response.text().catch(() => undefined) };
}

function gated({ call, provider, cost, cost_max: costMax }: Command): typeof fetch {
  const { target, tenant, priority, labels } = call;
  return weir.fetch({ target, tenant, priority, labels, provider, cost, costMax, deadlineMs: call.deadline_ms });
}

async function route(command: Command, signal: AbortSignal): Promise<Answer> {
  for (let call = callOf(command); ;) {
    const grant = await weir.admit(call);
    const answer = await post(weir.fetchFor(grant), command.urls[grant.upstream ?? ""] ?? "", command, signal).catch(
      failure,
    );
    const next = grant.failover(call);
    if (!next) return answer;
    call = next;
  }
}

async function fleet(command: Command): Promise<Answer> {
  const [signal, counts] = [AbortSignal.timeout(command.for_ms), { sent: 0, errors: 0 }];
  const loop = async (): Promise<void> => {
    while (!signal.aborted) {
      try {
        await weir.run(callOf(command), (grant) => send(grant, command), { signal });
        counts.sent++;
      } catch (error) {
        if (error === signal.reason) return;
        counts.errors++;
        console.error(Date.now() / 1000, command.call.target, String(error));
        await sleep(100);
      }
    }
  };
  await Promise.all(Array.from({ length: command.workers }, loop));
  return { result: "ok", ...counts };
}

async function carryOut(command: Command, signal: AbortSignal): Promise<Answer> {
  const { op, ticket } = command;
  if (op === "open") return open(command);
  if (op === "admit") return weir.run(callOf(command), (grant) => send(grant, command), { signal });
  if (op === "fetch") return post(gated(command), command.url, command, signal);
  if (op === "route") return route(command, signal);
  if (op === "fleet") return fleet(command);
  if (op === "try") {
    const answer = await weir.tryAdmit(callOf(command), { ticket });
    if (!answer.admitted)
      return { result: "deferred", ticket: answer.ticket, retry_in_ms: Math.ceil(answer.retryInMs) };
    await using grant = answer;
    return await send(grant, command);
  }
  if (op === "cancel") await weir.cancel(ticket ?? "");
  else if (op === "abort") waiting.get(command.of)?.abort();
  else if (op === "close") await weir.close();
  else throw new Error(`there is no op ${op}`);
  return { result: "ok" };
}

function nameOf(error: unknown): string {
  if (error instanceof InvalidError) return "invalid";
  if (error instanceof DeniedError) return "denied";
  if (error instanceof WeirError) return NAMED.find((it) => error.reason.endsWith(it)) ?? "other";
  return error instanceof Error && error.name === "AbortError" ? "aborted" : "other";
}

function failure(error: unknown): Answer {
  const { limit, spent, refuseWith, credit, restored }: Partial<WeirError> = error instanceof WeirError ? error : {};
  const told = { limit, spent, refuse_with: refuseWith, credit, restored };
  return { result: "error", error: nameOf(error), detail: String(error), ...told };
}

async function answer(command: Command): Promise<void> {
  const controller = new AbortController();
  waiting.set(command.seq, controller);
  const result = await carryOut(command, controller.signal).catch((error: unknown) =>
    error instanceof OwnError ? (error.cause as Answer) : failure(error),
  );
  waiting.delete(command.seq);
  console.log(JSON.stringify({ seq: command.seq, ...result }));
}

for await (const line of createInterface(process.stdin)) void answer(JSON.parse(line) as Command);
process.exit();
