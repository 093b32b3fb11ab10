// Starts the console. See ../README.md for how its parts fit together.

import { mount } from "./lib/dom.js";
import { session } from "./lib/session.js";
import { layout } from "./shell/layout.js";
import { router } from "./shell/router.js";
import { signIn, starting } from "./shell/sign-in.js";

mount(document.getElementById("app") ?? document.body, () => {
  router.follow();
  if (session.state === "signed-in") return layout();
  return session.state === "starting" ? starting() : signIn({});
});
void session.start();
addEventListener("pageshow", (event) => event.persisted && void session.resume());
