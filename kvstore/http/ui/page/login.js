/* The form that stands in the place of each part of the store, until somebody logs in. */

import { waitingUser } from "./dialog.js";
import { make, update } from "./elements.js";
import { refusal } from "./notices.js";
import { logIn } from "./session.js";
import { nameText } from "./text.js";

export function show(element, _, endedUser) {
  if (element.firstChild) return; // somebody may be typing
  const user = make("input", {
    name: "user", value: endedUser, required: true, autocomplete: "username", autocapitalize: "off", spellcheck: "false",
  });
  const password = make("input", { name: "password", type: "password", required: true, autocomplete: "current-password" });
  const trouble = make("div", {});
  const button = make("button", { class: "main" }, "Log in");
  async function submit(event) {
    event.preventDefault();
    if (button.ariaDisabled) return;
    button.ariaDisabled = "true";
    update(trouble);
    try {
      await logIn(user.value, password.value);
    } catch (error) {
      update(trouble, refusal(error));
      password.select();
    }
    button.ariaDisabled = null;
  }
  element.append(make("form", { class: "login", onsubmit: submit },
    make("h2", {}, "Log in"),
    endedUser && make("p", { role: "status" }, "Your session has ended.",
      waitingUser() && [" What you began is kept in this tab: log in as ", nameText(waitingUser()), " to go on."]),
    make("label", { class: "field" }, "User", user),
    make("label", { class: "field" }, "Password", password),
    trouble,
    make("div", { class: "actions" }, button)));
  (endedUser ? password : user).focus();
}

export function hide() {}
