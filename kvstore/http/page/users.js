/* The part "Users": the rights, keys and limits of each user. Who is no admin sees only the own user. */

import { Dialog } from "./dialog.js";
import { button, make, table, update } from "./elements.js";
import { bytes, count } from "./format.js";
import { refusal } from "./notices.js";
import { askEach } from "./server.js";
import { may, send, session } from "./session.js";
import { nameText } from "./text.js";

const PERIOD_MS = 5000;
const COLUMNS = [["User"], ["Rights", "keys"], ["Logs in with", "words"], ["Limits"]];
const LIMITS = {
  requests_per_second: ["Requests per second", count],
  bytes_per_second: ["Bytes per second", bytes],
  leases: ["Leases", count],
  watches: ["Watches", count],
};
let asking;

export function show(element) {
  asking?.stop();
  asking = askEach(PERIOD_MS, () => "api/users",
    (answer) => update(element, make("h2", {}, "Users"), users(answer)),
    (error) => update(element, make("h2", {}, "Users"), refusal(error)));
}

export function hide() {
  asking.stop();
}

function users({ users: all, is_all: isAll }) {
  return [
    all.length ? table("Users", COLUMNS, all.map(row)) : make("p", {}, "There are no users."),
    make("p", { class: "quiet" },
      isAll
        ? ["The command ", make("code", {}, "assent user"), " adds users, and changes their rights and passwords."]
        : "Only an admin sees other users."),
  ];
}

function lines(items) {
  const given = items.filter(Boolean);
  return given.length ? make("ul", { class: "names" }, given.map((item) => make("li", {}, item))) : "–";
}

function row({ name, rights, includes, keys, has_password: hasPassword, limits }) {
  const set = Object.entries(LIMITS).map(([limit, [label, written]]) => limits[limit] && `${label}: ${written(limits[limit])}`);
  const change = may.setLimits() && name !== "root" &&
    button("Set limits", () => setLimits(name, limits), { "aria-label": `Set limits of ${name}` });
  const isOwn = name === session.user; // the cluster tells only admins who has a password
  return {
    key: name,
    cells: [
      nameText(name),
      lines([...rights.map(nameText), ...includes.map((other) => ["all that ", nameText(other), " may do"])]),
      lines([(hasPassword || isOwn) && "a password", ...keys.map((label) => ["the key ", nameText(label)])]),
      lines([...set, change]),
    ],
  };
}

/** Sends only the limits that were changed, so that the others stay as somebody else may have set them. */
function setLimits(user, limits) {
  const dialog = new Dialog();
  const inputs = Object.keys(LIMITS).map((name) =>
    make("input", { name, value: limits[name] || "", type: "number", min: "0", step: "1", placeholder: "no limit" }));
  async function run() {
    const changed = inputs.filter((input) => input.value !== input.defaultValue);
    if (!changed.length) throw new Error("no limit was changed");
    await send("api/users/limits", { user, ...Object.fromEntries(changed.map(({ name, value }) => [name, Number(value)])) });
    dialog.finish(make("span", {}, "The limits of ", nameText(user), " are set."));
  }
  dialog.step({
    title: ["Limits of ", nameText(user)],
    content: make("div", { class: "versions" }, inputs.map((input) => make("label", { class: "field" }, LIMITS[input.name][0], input))),
    action: "Set the limits",
    run,
    focus: inputs[0],
  });
}
