/** The parts of a client that its calls use. Making them starts nothing, as edge runtimes demand of global code. */

import { Context } from "../context.js";
import { SPENT_MAX } from "../limits.js";
import type { Settings } from "../options.js";
import { Outages } from "../outage/index.js";
import { Nodes } from "../transport/index.js";
import { Outbox } from "../transport/outbox.js";
import { Pacer } from "../transport/pacer.js";
import { Recent } from "../util/index.js";
import { KeptReleases } from "./kept.js";
import type { Asked } from "./trail.js";
import { ReplyWindow } from "./window.js";

export class Parts {
  readonly context: Context;
  readonly nodes: Nodes;
  readonly outbox: Outbox;
  readonly kept: KeptReleases;
  readonly pacer: Pacer;
  readonly outages: Outages;
  readonly window = new ReplyWindow();
  /** Attempts that were deferred without an answer, and so may have a grant. Each may be continued once. */
  readonly unanswered = new Recent<Asked>(SPENT_MAX);

  constructor(settings: Settings) {
    this.context = new Context(settings);
    this.nodes = new Nodes(this.context);
    this.outbox = new Outbox(this.nodes, settings.tryTimeoutMs);
    this.kept = new KeptReleases(this.context, this.nodes);
    this.pacer = new Pacer(settings.tryTimeoutMs);
    this.outages = new Outages(this);
  }
}
