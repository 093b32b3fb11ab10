// The state of a target in one word.

import { badge } from "./text.js";

/** @import { Condition } from "../../types/api.js" */
/** @import { IconName } from "./icon.js" */
/** @import { Tone } from "./text.js" */

/** @type {Record<Condition, { label: string, tone: Tone, icon: IconName }>} */
export const CONDITIONS = {
  CONDITION_HELD: { label: "Held", tone: "bad", icon: "pause" },
  CONDITION_THROTTLED: { label: "Drawing 429s", tone: "bad", icon: "warn" },
  CONDITION_AT_CAP: { label: "At cap", tone: "warn", icon: "cap" },
  CONDITION_ACTIVE: { label: "Active", tone: "good", icon: "activity" },
  CONDITION_IDLE: { label: "Idle", tone: "neutral", icon: "neutral" },
  CONDITION_UNSPECIFIED: { label: "Unknown", tone: "neutral", icon: "neutral" },
};

/** @param {Condition} condition */
export function conditionBadge(condition) {
  return badge(CONDITIONS[condition], CONDITIONS[condition].label);
}
