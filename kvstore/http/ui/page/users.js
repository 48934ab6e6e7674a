/* The part "Users": the rights, keys and limits of each user. Who is no admin sees only the own user. */

import { Dialog } from "./dialog.js";
import { button, make, table } from "./elements.js";
import { bytes, count } from "./format.js";
import { nothing } from "./notices.js";
import { part } from "./part.js";
import { changesView } from "./review.js";
import { consult, may, send, session } from "./session.js";
import { nameText } from "./text.js";

const PERIOD_MS = 5000;
const COLUMNS = [["User"], ["Rights", "keys"], ["Logs in with", "words"], ["Limits"]];
const LIMITS = {
  requests_per_second: ["Requests per second", count],
  bytes_per_second: ["Bytes per second", bytes],
  leases: ["Leases", count],
  watches: ["Watches", count],
};

export const { show, hide } = part(() => ({
  periodMs: PERIOD_MS,
  path: () => "api/users",
  head: () => make("h2", {}, "Users"),
  view: (answer) => [
    answer.users.length ? table("Users", COLUMNS, answer.users.map(row)) : nothing(answer, "users", "There are no users."),
    make("p", { class: "quiet" },
      "The command ", make("code", {}, "assent user"), " adds users, and changes their rights and passwords."),
  ],
}));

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
  const title = ["Limits of ", nameText(user)];
  const inputs = Object.keys(LIMITS).map((name) =>
    make("input", { name, value: limits[name] || "", autocomplete: "off", placeholder: "no limit" }));
  const type = () => dialog.step({
    title,
    content: [
      make("div", { class: "versions" }, inputs.map((input) => make("label", { class: "field" }, LIMITS[input.name][0], input))),
      make("p", { class: "quiet" }, "Bytes may have a unit, such as 5MiB."),
    ],
    action: "Review",
    run: review,
    focus: inputs[0],
  });
  async function review() {
    const typed = inputs.filter((input) => input.value !== input.defaultValue).map(({ name, value }) => [name, value]);
    if (!typed.length) throw new Error("no limit was changed");
    const wanted = await consult("api/users/check", Object.fromEntries(typed));
    const row = ([name, number]) => [LIMITS[name][0], exactly(name, limits[name]), exactly(name, number)];
    async function run() {
      await send("api/users/limits", { user, ...wanted });
      dialog.finish(make("span", {}, "The limits of ", nameText(user), " are set."));
    }
    dialog.step({ title, content: changesView(Object.entries(wanted).map(row)), action: "Set the limits", run, others: [["Back", type]] });
  }
  type();
}

function exactly(name, number) {
  if (!number) return "no limit";
  return name === "bytes_per_second" && number >= 1024 ? `${bytes(number)} (${count(number)} bytes)` : LIMITS[name][1](number);
}
