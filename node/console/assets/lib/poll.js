// Keeps an answer fresh: one request at a time, none in a hidden tab, and fewer while they fail.

import { ApiError, asApiError } from "./api.js";
import { redraw } from "./dom.js";

/** @import { Coverage } from "../../types/api.js" */

const RETRY_FIRST_MS = 1000;
/** A page recovers at most this long after a cluster that was down. */
const RETRY_MAX_MS = 8000;
/** Figures count as old this long after their refresh was due. A node tells of a lost quorum before that. */
const LATE_MS = 5000;
/** After a pause, as in a hidden tab, the first request gets this long. */
const LATE_LEAST_MS = 1000;
/** An answer about another subject stays this long, so that a fast node causes no flicker. */
const FOREIGN_MS = 250;

/**
 * @template T
 * @typedef {object} Source
 * @property {(signal: AbortSignal) => Promise<T>} read
 * @property {() => string | null} key A new key starts a new request, and with null there is none.
 * @property {() => string} subject The part of the key that says whose figures they are, if the answer does not.
 * @property {() => number} everyMs With Infinity, only outages are repeated.
 */

/** The pause after a request. @param {number} everyMs @param {number} failures Outages in a row. */
export function pauseMs(everyMs, failures, isStrained = false) {
  if (failures === 0) return everyMs;
  const backoff = Math.min(RETRY_FIRST_MS * 2 ** (failures - 1), RETRY_MAX_MS);
  return isStrained && everyMs < Infinity ? Math.max(backoff, everyMs) : backoff;
}

/** @template T */
export class Poll {
  /** The last answer. It stays through an outage, and while that for a new key of the same subject is on its way. @type {T | undefined} */
  data;
  /** Why the last request has failed. @type {ApiError | undefined} */
  error;
  /** When `data` came, in milliseconds since 1970; 0 before that. */
  at = 0;
  /** True until there is an answer or an error for the present key. */
  isLoading = false;

  /** @type {string | null} */
  #key = null;
  /** @type {string | null} */
  #keyOfData = null;
  #subjectOfData = "";
  #failures = 0;
  #isSlow = false;
  /** @type {AbortController | undefined} */
  #request;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  #source;
  #life;

  /** @param {Source<T>} source @param {AbortSignal} life */
  constructor(source, life) {
    this.#source = source;
    this.#life = life;
    life.addEventListener("abort", () => this.#stop());
    const wake = () => {
      if (!document.hidden && !this.#request && (this.isLive || this.#failures > 0)) void this.refresh();
    };
    document.addEventListener("visibilitychange", wake, { signal: life });
    addEventListener("online", wake, { signal: life });
  }

  /** True if it repeats its request. */
  get isLive() {
    return this.#key !== null && this.#source.everyMs() < Infinity;
  }

  /** True if `data` should have been renewed by now, although no request has failed yet. */
  get isLate() {
    return this.#isSlow && this.data !== undefined;
  }

  /** What a summary covers. */
  get coverage() {
    return coverageOf(this.data);
  }

  /** Follows the key. A page does this before each redraw. */
  follow() {
    const key = this.#source.key();
    if (key === this.#key) return;
    this.#key = key;
    this.isLoading = key !== null;
    if (key === null || !this.error?.isOutage) this.error = undefined;
    if (key === null) this.data = undefined;
    else if (this.data !== undefined) setTimeout(() => this.#dropForeign(), FOREIGN_MS);
    void this.refresh();
  }

  /** Reads now, for example after a change. */
  async refresh() {
    this.#stop();
    if (this.#key === null || this.#life.aborted) return;
    const request = (this.#request = new AbortController());
    const subject = this.#source.subject();
    if (this.isLive) this.#watchLateness();
    try {
      const data = await this.#source.read(request.signal);
      if (request.signal.aborted) return;
      this.#accept(data);
      this.#subjectOfData = subject;
    } catch (error) {
      if (request.signal.aborted) return;
      this.#fail(asApiError(error));
    }
    clearTimeout(this.#timer);
    [this.#request, this.isLoading, this.#isSlow] = [undefined, false, false];
    const pause = pauseMs(this.#source.everyMs(), this.#failures, this.error?.isStrain);
    if (pause < Infinity) this.#timer = setTimeout(() => document.hidden || void this.refresh(), pause);
    redraw();
  }

  #watchLateness() {
    const leftMs = this.at + this.#source.everyMs() + LATE_MS - Date.now();
    const mark = () => {
      this.#isSlow = true;
      redraw();
    };
    this.#timer = setTimeout(mark, Math.min(Math.max(leftMs, LATE_LEAST_MS), LATE_MS));
  }

  #dropForeign() {
    if (this.#life.aborted || this.#source.subject() === this.#subjectOfData) return;
    [this.data, this.at] = [undefined, 0];
    redraw();
  }

  /** @param {T} data */
  #accept(data) {
    const coverage = coverageOf(data);
    if (coverage?.shards.length === 0 && coverage.missing_shards.length > 0) {
      // An empty list would claim that there is nothing.
      throw new ApiError(503, { reason: "NO_QUORUM", detail: "No shard has a leader." });
    }
    [this.data, this.error, this.at] = [data, undefined, Date.now()];
    [this.#keyOfData, this.#failures] = [this.#key, 0];
  }

  /** @param {ApiError} error */
  #fail(error) {
    this.error = error;
    this.#failures = error.isOutage ? this.#failures + 1 : 0;
    // Old figures are worth showing, but not as the answer to another question, nor once they are refused.
    if (!error.isOutage || this.#keyOfData !== this.#key) [this.data, this.at] = [undefined, 0];
  }

  #stop() {
    clearTimeout(this.#timer);
    this.#request?.abort();
    this.#request = undefined;
  }
}

/** @param {unknown} data */
function coverageOf(data) {
  return /** @type {{ coverage?: Coverage } | undefined} */ (data)?.coverage;
}
