/** The other tests rely on a tab to notice faults, so these plant some. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { launch, serve, Tab, until } from "./support/index.ts";

const browser = await launch({ after });

test("a tab notices errors, violations, failed requests and other origins", async (t) => {
  const other = await serve(t, (_, response) => response.end());
  const origin = await serve(t, (request, response) => {
    response.writeHead(request.url?.startsWith("/missing") ? 404 : 200, {
      "content-type": "text/html",
      "content-security-policy": "style-src 'none'",
    });
    response.end(`<p style="color: red"><img src="${other}/x" width="500">
      <script>fetch("missing/1"); fetch("missing/2"); console.error("said"); throw new Error("planted")</script>`);
  });
  let end: () => unknown = () => undefined;
  const tab = await Tab.open({ after: (it) => (end = it) }, browser, `${origin}/`);
  tab.expectFailures(/^404 missing\/1$/);
  await tab.go("page");
  for (const fault of [/^logged: said/, /^thrown: .*planted/, /style-src/, /^failed: 404 missing\/2/, /^elsewhere/]) {
    await until(() => tab.faults().some((it) => fault.test(it)), String(fault));
  }
  assert.ok(!tab.faults().some((it) => it.includes("missing/1")));
  await assert.rejects(tab.checkAccessibility(), /image-alt/);
  await tab.page.evaluate(() => (document.body.style.width = "500px"));
  await assert.rejects(tab.checkPhoneWidth(), /px wide/);
  await assert.rejects(Promise.resolve(end()), /planted/);
});
