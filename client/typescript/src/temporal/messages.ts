/** What a workflow and its activities tell each other. Histories keep these, so fields may only be added. */

/** The name of the header of an activity whose workflow can sleep for it. */
export const HEADER = "weir";

/** The type of the failure with which an activity frees its slot. */
export const DEFERRED = "WeirDeferred";

export interface Header {
  /** Names the activity in all its runs, each of which has another id. The first has none. */
  readonly key?: string | undefined;
  readonly ticket?: string | undefined;
}

/** The detail of that failure, if the workflow is to sleep. */
export interface Asleep extends Header {
  readonly sleepMs: number;
  /** What is left of its `scheduleToCloseTimeout`, if it has one. */
  readonly leftMs?: number | undefined;
  /** The attempts that real failures have spent since the activity was last scheduled. */
  readonly failures: number;
}
