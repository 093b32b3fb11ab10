/** Chromium, with tabs that fail their test on anything that a user would find in the browser's console. */

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import axe from "axe-core";
import { chromium, type Browser, type BrowserContextOptions, type Page } from "playwright-core";
import { serveWorkingFiles } from "./assets.ts";
import { PATIENCE_MS, type Scope } from "./process.ts";

export const DESKTOP = { width: 1360, height: 900 };
export const PHONE = { width: 375, height: 740 };

/** The browser is to talk to nothing but the servers of the test. */
const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

function executable(): string {
  const onPath = (process.env.PATH ?? "")
    .split(delimiter)
    .flatMap((it) => ["chromium", "chromium-browser", "google-chrome"].map((name) => join(it, name)));
  const found = process.env.CHROMIUM ?? onPath.find((it) => existsSync(it));
  if (found === undefined) throw new Error("put chromium on the path, or name it in CHROMIUM");
  return found;
}

/** Starts a browser. A test file has one: `const browser = await launch({ after })`. */
export async function launch(scope: Scope, ...flags: string[]): Promise<Browser> {
  const browser = await chromium.launch({ executablePath: executable(), args: [...FLAGS, ...flags] });
  scope.after(() => browser.close());
  return browser;
}

/** A tab in a profile of its own. */
export class Tab {
  readonly page: Page;
  /** The address of the console, which ends with a slash. */
  readonly base: string;
  readonly #faults: string[] = [];
  readonly #expected: RegExp[] = [];

  private constructor(page: Page, base: string) {
    this.page = page;
    this.base = base;
  }

  /** Opens an empty tab for the console at `base`. When the scope ends, it fails if the page has had a fault. */
  static async open(scope: Scope, browser: Browser, base: string, options: BrowserContextOptions = {}): Promise<Tab> {
    const defaults = { viewport: DESKTOP, locale: "en-US", timezoneId: "UTC", reducedMotion: "reduce" } as const;
    const context = await browser.newContext({ ...defaults, ...options });
    context.setDefaultTimeout(PATIENCE_MS);
    await serveWorkingFiles(context, base);
    const tab = new Tab(await context.newPage(), base);
    await tab.#watch();
    scope.after(async () => {
      const faults = tab.faults();
      await context.close();
      assert.deepEqual(faults, []);
    });
    return tab;
  }

  /** Follows a link such as `#/spend?by=model`. */
  async go(link = ""): Promise<void> {
    await this.page.goto(this.base + link);
  }

  /**
   * Allows requests to fail. The pattern is matched against the status or the browser's error, a space, and the address
   * without the console's own: `401 v1/whoami`, or `net::ERR_CONNECTION_REFUSED v1/status`.
   */
  expectFailures(pattern: RegExp): void {
    this.#expected.push(pattern);
  }

  /** What has gone wrong so far. */
  faults(): string[] {
    const isExpected = (it: string) => it.startsWith("failed: ") && this.#expected.some((p) => p.test(it.slice(8)));
    return this.#faults.filter((it) => !isExpected(it));
  }

  /** Waits until the page shows a text. */
  async sees(text: string | RegExp): Promise<void> {
    try {
      await this.page.getByText(text).filter({ visible: true }).first().waitFor();
    } catch (cause) {
      const shown = await this.page.locator("body").innerText();
      throw new Error(`no ${String(text)} in:\n${shown}\n${this.faults().join("\n")}`, { cause });
    }
  }

  /** Fails on the serious and critical findings of axe, in light and in dark. */
  async checkAccessibility(): Promise<void> {
    if (!(await this.page.evaluate(() => "axe" in window))) await this.page.evaluate(axe.source);
    for (const colorScheme of ["dark", "light"] as const) {
      await this.page.emulateMedia({ colorScheme });
      // Only colours differ between the two.
      const only = colorScheme === "dark" ? { runOnly: ["color-contrast", "link-in-text-block"] } : {};
      const findings = await this.page.evaluate(async (options) => {
        const injected = (window as unknown as { axe: typeof axe }).axe;
        const { violations } = await injected.run({ ...options, preload: false, resultTypes: ["violations"] });
        return violations
          .filter((it) => it.impact === "serious" || it.impact === "critical")
          .flatMap((it) => it.nodes.map((node) => `${it.id}: ${node.html} ${node.failureSummary ?? ""}`));
      }, only);
      assert.deepEqual(findings, [], `${this.page.url()} in ${colorScheme}`);
    }
  }

  /** Fails if the page scrolls sideways on a phone. */
  async checkPhoneWidth(): Promise<void> {
    const before = this.page.viewportSize() ?? DESKTOP;
    await this.page.setViewportSize(PHONE);
    const width = await this.page.evaluate(async () => {
      // What follows its container's size is drawn again in the next frame.
      for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
      return document.documentElement.scrollWidth;
    });
    assert.ok(width <= PHONE.width, `${this.page.url()} is ${width} px wide`);
    await this.page.setViewportSize(before);
  }

  async #watch(): Promise<void> {
    const context = this.page.context();
    context.on("weberror", (it) => this.#faults.push(`thrown: ${it.error().stack ?? it.error().message}`));
    context.on("console", (message) => {
      if (message.type() !== "error") return;
      const failure = /^Failed to load resource: (?:.* status of (\d+)|(\S+))/.exec(message.text());
      const address = message.location().url.replace(this.base, "");
      this.#faults.push(failure ? `failed: ${failure[1] ?? failure[2] ?? ""} ${address}` : `logged: ${message.text()}`);
    });
    context.on("request", (request) => {
      if (
        !request
          .url()
          .replace(/^blob:/, "")
          .startsWith(this.base)
      )
        this.#faults.push(`elsewhere: ${request.url()}`);
    });
    await context.addInitScript(() => {
      addEventListener("securitypolicyviolation", (it) => console.error(`${it.violatedDirective} ${it.blockedURI}`));
    });
  }
}
