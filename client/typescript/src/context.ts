/** What all parts of one client share. */

import { MISTAKES_MAX, WARNING_EVERY_MS } from "./limits.js";
import type { Settings } from "./options.js";
import { Recent } from "./util/index.js";
import { now } from "./util/time.js";

/** Counts since the client was created. */
export class Stats {
  /** Grants of the cluster that were handed out. */
  admitted = 0;
  /** Answers that deferred a call. */
  deferred = 0;
  rejected = 0;
  /** Grants that were discarded because they came too late. */
  late = 0;
  /** Requests that a node did not answer. */
  unanswered = 0;
  outages = 0;
  /** Calls that went out without a decision. */
  ungated = 0;
  /** Those of them that the cluster has since been told of. */
  reported = 0;
  /** Those of them that will never be charged. */
  reportsDropped = 0;
  released = 0;
  /** Releases that no node took. Their estimates stay charged. */
  releasesDropped = 0;
}

export class Context {
  readonly settings: Settings;
  readonly stats = new Stats();
  isStopped = false;
  readonly #warnedAt = new Recent<number>(256);
  readonly #mistakes = new Set<string>();
  /** It is made when it is needed, since edge runtimes forbid that in global code. */
  #stopping: AbortController | undefined;

  constructor(settings: Settings) {
    this.settings = settings;
  }

  /** Aborts when the client has been closed. That ends probes, reads of policies and kept releases. */
  get stopping(): AbortSignal {
    return (this.#stopping ??= new AbortController()).signal;
  }

  stop(): void {
    this.isStopped = true;
    (this.#stopping ??= new AbortController()).abort();
  }

  /** Warns at most once a minute for each `kind`. */
  warn(kind: string, message: string): void {
    if (now() - (this.#warnedAt.get(kind) ?? -Infinity) < WARNING_EVERY_MS) return;
    this.#warnedAt.set(kind, now());
    this.#say(message);
  }

  /** Warns of a mistake in the program, unless it has done so before. */
  warnOnce(message: string): void {
    if (this.#mistakes.has(message)) return;
    if (this.#mistakes.size >= MISTAKES_MAX) {
      this.warn("mistakes", message);
      return;
    }
    this.#mistakes.add(message);
    this.#say(message);
  }

  /** Warns of the names in `actual` that the cluster has ignored. */
  warnOfIgnored(target: string | undefined, names: readonly string[]): void {
    const of = target === undefined ? "" : ` of ${JSON.stringify(target)}`;
    for (const name of names) {
      this.warnOnce(
        `${JSON.stringify(name)} in actual is ignored, because no limit or price${of} has it; check the spelling`,
      );
    }
  }

  #say(message: string): void {
    try {
      this.settings.onWarning(message);
    } catch (error) {
      // A broken logger must not lose a release.
      console.warn(`weir: ${message}`, error);
    }
  }
}
