/**
 * Weir for Temporal: an activity that has to wait long frees its slot, keeps its place in Weir's queue, and spends none
 * of its attempts. `activity` decides that, and `workflow` sleeps for it where a retry with a delay would not do. They
 * talk in `messages`.
 *
 * @module
 */

import { fileURLToPath } from "node:url";
import type { BundlerPlugin, ReplayWorkerOptions, WorkerPlugin } from "@temporalio/worker";
import type { Weir } from "../client.js";
import { weirInterceptor, type TemporalOptions } from "./activity.js";

export { currentGrant, type Gate } from "../engine/index.js";
export { weirInterceptor, type TemporalOptions } from "./activity.js";

/** The path of the module with the interceptor for workflows. */
export const workflowModule: string = fileURLToPath(new URL("workflow.js", import.meta.url));

const withModule = (modules: readonly string[] = []): string[] => [...new Set([...modules, workflowModule])];

/**
 * Installs both interceptors. Give it to every worker that runs gated activities or their workflows, to replayers, and
 * to `bundleWorkflowCode`.
 *
 * @throws InvalidError if an option is unknown or wrong.
 */
export function weirPlugin(weir: Weir, options: TemporalOptions = {}): WorkerPlugin & BundlerPlugin {
  const interceptor = weirInterceptor(weir, options);
  const cancel = {
    // A place that is not given up expires.
    fn: (_: unknown, ticket: string): void => void weir.cancel(ticket).catch(() => undefined),
  };
  const forWorkflows = <T extends ReplayWorkerOptions>(given: T): T => ({
    ...given,
    sinks: { ...given.sinks, weir: { cancel } },
    interceptors: {
      ...given.interceptors,
      // A bundle has its interceptors in it.
      ...(given.workflowsPath &&
        !given.workflowBundle && { workflowModules: withModule(given.interceptors?.workflowModules) }),
    },
  });
  return {
    name: "weir",
    configureWorker(given) {
      const known = Object.keys(given.activities ?? {});
      const unknown = Object.keys(options.activities ?? {}).filter((it) => !known.includes(it));
      if (known.length > 0 && unknown.length > 0) {
        weir.parts.context.warn(
          "names",
          `this worker has no activity named ${unknown.join(" or ")}; a misspelt name gates nothing`,
        );
      }
      const all = forWorkflows(given);
      return {
        ...all,
        interceptors: { ...all.interceptors, activity: [...(all.interceptors?.activity ?? []), interceptor] },
      };
    },
    configureReplayWorker: forWorkflows,
    configureBundler: (given) => ({
      ...given,
      workflowInterceptorModules: withModule(given.workflowInterceptorModules),
    }),
  };
}
