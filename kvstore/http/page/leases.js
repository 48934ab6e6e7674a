/* The part "Leases": how long each one lasts, and which keys end with it. #leases/ID shows one with all its keys. */

import { confirmFirst } from "./dialog.js";
import { button, make, table, update } from "./elements.js";
import { count, duration } from "./format.js";
import { refusal, stale } from "./notices.js";
import { askEach } from "./server.js";
import { may, send } from "./session.js";
import { addressOf, keyText, parseAddress, query, userText } from "./text.js";

const PERIOD_MS = 2000;
const NAMED_KEYS = 20; // in the question before a lease is ended
const COLUMNS = [
  ["Lease"], ["User"], ["Left", "number"], ["Renewed for", "number"], ["Keys", "number"], ["Their names", "keys"],
];
const ADVICE = "A list of all leases needs the right “operate”.";
let asking;

export function show(element, argument) {
  asking?.stop();
  const { key, parameters } = parseAddress(argument);
  const id = key.slice(1);
  const path = id ? `api/leases/keys${query({ id })}` : `api/leases${query({ after: parameters.after })}`;
  const fill = id ? oneLease : allLeases;
  asking = askEach(PERIOD_MS, () => path,
    (answer) => update(element, make("h2", {}, id ? `Lease ${id}` : "Leases"), stale(answer), fill(answer)),
    (error) => update(element, make("h2", {}, "Leases"), refusal(error, ADVICE)));
}

export function hide() {
  asking.stop();
}

function allLeases({ leases, count: total, more_after }) {
  if (!total) return make("p", {}, "There are no leases.");
  const row = (lease) => {
    const { id, owner, remaining, ttl, count: keyCount, keys } = lease;
    const link = make("a", { href: `#leases/${id}` }, id);
    const cells = [link, userText(owner), duration(remaining), duration(ttl), count(keyCount), someKeys(keys, keyCount)];
    return { key: id, cells: may.endLease() ? [...cells, endButton(lease)] : cells };
  };
  return [
    table("Leases", may.endLease() ? [...COLUMNS, ["Action"]] : COLUMNS, leases.map(row)),
    make("p", { class: "quiet" }, total === 1 ? "1 lease" : `${count(total)} leases`, " in all. ",
      more_after && make("a", { href: `#leases/${query({ after: more_after })}` }, "Show the next")),
  ];
}

function someKeys(keys, total) {
  const links = (keys ?? []).map((key) => make("a", { href: addressOf(key) }, keyText(key)));
  const rest = total - links.length;
  const more = links.length > 0 && rest > 0 && ` and ${count(rest)} more`;
  return [links.flatMap((link, at) => (at ? [", ", link] : [link])), more];
}

function endButton({ id, owner, count: total, keys }) {
  const named = (keys ?? []).slice(0, NAMED_KEYS);
  const end = () => confirmFirst({
    title: `End lease ${id}`,
    content: [
      make("p", {},
        owner && ["It belongs to ", userText(owner), ". "],
        total === 1 ? "1 key is" : `${count(total)} keys are`, " deleted with it, and its locks go to those who wait. ",
        "This cannot be undone."),
      make("ul", { class: "names" },
        named.map((key) => make("li", {}, keyText(key))),
        named.length > 0 && total > named.length && make("li", { class: "quiet" }, `and ${count(total - named.length)} more`)),
    ],
    action: "End the lease",
    isRisky: true,
    run: () => send("api/leases/end", { id, count: total }),
    done: `Lease ${id} has ended.`,
  });
  return button("End the lease", end, { "aria-label": `End the lease ${id}` });
}

function oneLease({ lease }) {
  if (!lease) return make("p", {}, "This lease has ended, or never existed.");
  return [
    make("p", {},
      lease.owner && ["It belongs to ", userText(lease.owner), ". "],
      `It ends in ${duration(lease.remaining)}, unless its owner renews it for another ${duration(lease.ttl)}.`),
    may.endLease(lease.owner) && make("p", { class: "further" }, endButton(lease)),
    make("h3", {}, lease.count === 1 ? "1 key ends with it" : `${count(lease.count)} keys end with it`),
    lease.keys === null
      ? make("p", {}, "The right to read them is missing.")
      : make("ul", { class: "names" },
          lease.keys.map((key) => make("li", { "data-key": key }, make("a", { href: addressOf(key) }, keyText(key))))),
  ];
}
