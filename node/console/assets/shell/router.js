// Shows the page that the hash names. A page starts anew when its name or its parameter `name` or `new` changes; other
// parameters only redraw it.

import { drawn, redraw } from "../lib/dom.js";
import { link, parseLink } from "../lib/link.js";
import { Page } from "../lib/page.js";
import { session } from "../lib/session.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { PageName } from "../lib/link.js" */
/** @import { Need } from "../lib/session.js" */
/** @typedef {{ name: PageName, title: string, need: Need, within?: PageName }} Route */
/** @typedef {{ default: (page: Page) => () => Child, stylesheet?: URL }} PageModule */

/** In the order of the navigation. The first that a principal may see is its home. @type {Route[]} */
export const ROUTES = [
  { name: "overview", title: "Overview", need: "observer" },
  { name: "tenant", title: "Tenant", need: "any" },
  { name: "spend", title: "Spend", need: "observer" },
  { name: "ledger", title: "Ledger", need: "observer" },
  { name: "explain", title: "Explain", need: "unbound" },
  { name: "policy", title: "Policy", need: "observer" },
  { name: "gateways", title: "Gateways", need: "observer" },
  { name: "cluster", title: "Cluster", need: "observer" },
  { name: "keys", title: "Keys", need: "tenant-admin" },
  { name: "target", title: "Target", need: "unbound", within: "overview" },
];

/** @type {Map<string, Promise<unknown>>} */
const stylesheets = new Map();

/** @param {URL} url */
function loadStylesheet({ href }) {
  const loaded =
    stylesheets.get(href) ??
    new Promise((onload, onerror) => {
      document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload, onerror }));
    });
  stylesheets.set(href, loaded);
  return loaded;
}

class Router {
  /** @type {Route | undefined} */
  route;
  /** @type {Page | undefined} */
  page;
  /** @type {(() => Child) | undefined} */
  view;
  /** @type {"loading" | "shown" | "unknown" | "forbidden" | "failed"} */
  state = "loading";
  /** Differs whenever a page has to start anew. */
  identity = "";
  #hash = "";
  #life = new AbortController();

  constructor() {
    // The first page's code can be on its way while the node says who the user is. A failure shows when the page is entered.
    const first = ROUTES.find((it) => it.name === (parseLink(location.hash).page || "overview"));
    if (first) load(first).catch(() => undefined);
    addEventListener("hashchange", redraw);
    addEventListener("beforeunload", (event) => {
      if (this.page?.hasUnsavedChanges?.()) event.preventDefault();
    });
  }

  /** Follows the link and the session. It runs before each redraw. */
  follow() {
    if (session.state !== "signed-in") {
      this.#leave("");
      document.title = session.state === "starting" ? "Weir" : "Sign in · Weir";
      return;
    }
    if (parseLink(location.hash).page === "") {
      history.replaceState(null, "", link(ROUTES.find((it) => session.can(it.need))?.name ?? "tenant"));
    }
    const { page: name, params } = parseLink(location.hash);
    const route = ROUTES.find((it) => it.name === name);
    const identity = JSON.stringify([
      name,
      params.get("name") ?? "",
      params.get("new") ?? "",
      route && session.can(route.need),
      session.boundTenant,
    ]);
    if (identity === this.identity) {
      if (this.page) this.page.params = params;
    } else if (this.page && location.hash !== this.#hash && !this.mayLeave("Leave this page")) {
      // A page that ends because the principal's rights have changed cannot be kept, so nobody is asked then.
      history.pushState(null, "", this.#hash);
      this.page.params = parseLink(this.#hash).params;
    } else {
      document.title = [params.get("name"), route?.title ?? "Not found", "Weir"].filter(Boolean).join(" · ");
      void this.#enter(route, identity);
    }
    this.#hash = location.hash;
    this.page?.misread.clear();
    for (const poll of this.page?.polls ?? []) poll.follow();
  }

  /** Asks the user if changes would be lost. @param {string} action Such as "Sign out". */
  mayLeave(action) {
    return !this.page?.hasUnsavedChanges?.() || confirm(`${action} and discard your changes?`);
  }

  /** @param {string} identity */
  #leave(identity) {
    this.#life.abort();
    this.#life = new AbortController();
    [this.identity, this.page, this.view] = [identity, undefined, undefined];
  }

  /** @param {Route | undefined} route @param {string} identity */
  async #enter(route, identity) {
    const isFirst = this.identity === "";
    this.#leave(identity);
    const { signal } = this.#life;
    this.route = route;
    this.state = !route ? "unknown" : session.can(route.need) ? "loading" : "forbidden";
    if (route && this.state === "loading") {
      const module = await load(route).catch(() => undefined);
      if (signal.aborted) return;
      this.state = module ? "shown" : "failed";
      this.page = new Page(route.name, signal);
      this.view = module?.default(this.page);
    }
    await drawn();
    if (isFirst) return;
    // As after loading a document, the keyboard and a screen reader go on from the top of the new page.
    scrollTo(0, 0);
    document.getElementById("main")?.focus({ preventScroll: true });
  }
}

/** @param {Route} route */
async function load(route) {
  const module = await /** @type {Promise<PageModule>} */ (import(`../pages/${route.name}/index.js`));
  if (module.stylesheet) await loadStylesheet(module.stylesheet);
  return module;
}

export const router = new Router();
