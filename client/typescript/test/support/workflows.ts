/** The workflows of the tests. */

import { proxyActivities, proxyLocalActivities, type ActivityOptions } from "@temporalio/workflow";

export interface Work {
  readonly name: string;
  readonly target: string;
  readonly requests?: number;
  readonly fails?: boolean;
  readonly upstreams?: readonly string[];
  /** The provider to call, with the granted upstream as the path. */
  readonly url?: string;
}

type Activities = Record<"gated" | "free", (work: Work) => Promise<string>>;

export function call(
  activity: keyof Activities,
  work: Work,
  options: ActivityOptions & { isLocal?: boolean },
): Promise<string> {
  const { isLocal, ...rest } = { startToCloseTimeout: 60_000, ...options };
  return (
    isLocal ? proxyLocalActivities<Activities>({ startToCloseTimeout: 60_000 }) : proxyActivities<Activities>(rest)
  )[activity](work);
}
