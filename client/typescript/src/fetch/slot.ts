/** How a gated `fetch` finds the task that it runs in. Engines fill this in, since that takes a module of Node. */

import type { Grant } from "../call/grant.js";
import type { Call } from "../call/index.js";
import type { Weir } from "../client.js";

export interface Slot {
  /** As `Weir.admit`, but throws an error with the reason `deferred` if the task is to sleep instead. */
  admit(weir: Weir, call: Call, signal: AbortSignal | undefined): Promise<Grant>;
  /** Notes that the provider did not serve the last call. True if the task sleeps out the pause. */
  sleepsAfterThrottle(pauseMs: number): boolean;
}

export const slots: { current: () => Slot | undefined } = { current: () => undefined };
