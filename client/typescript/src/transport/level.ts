/** What answers have shown of the cluster's feature level. Older nodes refuse a request with a field that they do not know. */

import { InvalidError } from "../errors.js";
import { numberOf, type Json } from "../util/index.js";

/** The paths whose answers tell the level. */
const TELLING = /^\/v1\/(admit|release|report|liveness)\b/;

export class FeatureLevel {
  #level: number | undefined;

  get isKnown(): boolean {
    return this.#level !== undefined;
  }

  /** True if the cluster takes a response's model, service tier and output, and reports that end a call as a release does. */
  get isAtLeast5(): boolean {
    return (this.#level ?? 0) >= 5;
  }

  /** Notes a success. A cluster's level never falls, but a node may not have heard of the latest. */
  note(path: string, answer: Json): void {
    if (TELLING.test(path)) this.#level = Math.max(this.#level ?? 0, numberOf(answer.feature_level) ?? 0);
  }

  /** Notes that a node lacks a path or a field of level 5. That holds until an answer shows the level again. */
  lower(): void {
    this.#level = 0;
  }
}

export const namesUnknownField = (answer: unknown): boolean =>
  answer instanceof InvalidError && answer.message.includes("is no field of this message");
