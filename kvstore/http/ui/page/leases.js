/* The part "Leases": how long each one lasts, and which keys end with it. #leases/ID shows one with all its keys. */

import { button, make, table } from "./elements.js";
import { count, duration, known } from "./format.js";
import { endLease } from "./lease_ending.js";
import { nothing } from "./notices.js";
import { part } from "./part.js";
import { may } from "./session.js";
import { addressOf, keyText, query, userText } from "./text.js";

const PERIOD_MS = 2000;
const COLUMNS = [
  ["Lease"], ["User"], ["Left", "number"], ["Renewed for", "number"], ["Keys", "number"], ["Their names", "keys"],
];
const SHARED = "Rate limits and the marks of jobs share this lease. Each use renews it, and it removes their keys once they are idle.";
const SHARED_WARNING = "This resets all rate limits that share the lease. A job whose mark it deletes can be put a second time.";

export const { show, hide } = part(({ key, parameters: { after } }) => {
  const id = key.slice(1);
  return {
    periodMs: PERIOD_MS,
    path: () => (id ? `api/leases/keys${query({ id })}` : `api/leases${query({ after })}`),
    head: () => make("h2", {}, id ? `Lease ${id}` : "Leases"),
    view: id ? oneLease : allLeases,
  };
});

function allLeases(answer) {
  const { leases, count: total, more_after } = answer;
  if (!total) return nothing(answer, "leases", "There are no leases.");
  const row = (lease) => {
    const { id, owner, remaining, ttl, count: keyCount, keys } = lease;
    const link = make("a", { href: `#leases/${id}` }, id);
    const user = lease.is_shared ? "shared by rate limits and marks of jobs" : userText(owner);
    const cells = [link, user, known(remaining, duration), duration(ttl), count(keyCount), keys ? someKeys(keys, keyCount) : make("a", { href: `#leases/${id}` }, "not shown here")];
    return { key: id, cells: may.endLease() ? [...cells, endButton(lease)] : cells };
  };
  return [
    table("Leases", may.endLease() ? [...COLUMNS, ["Action"]] : COLUMNS, leases.map(row)),
    make("p", { class: "quiet" }, total === 1 ? "1 lease" : `${count(total)} leases`, " in all. ",
      more_after && make("a", { href: `#leases/${query({ after: more_after })}` }, "Show the next")),
  ];
}

function someKeys(keys, total) {
  const links = keys.map((key) => make("a", { href: addressOf(key) }, keyText(key)));
  const rest = total - links.length;
  const more = links.length > 0 && rest > 0 && ` and ${count(rest)} more`;
  return [links.flatMap((link, at) => (at ? [", ", link] : [link])), more];
}

function endButton({ id, is_shared: isShared }) {
  const end = () => endLease(id, {
    title: `End lease ${id}`,
    notes: isShared ? make("p", { class: "refusal" }, SHARED_WARNING) : make("p", {}, "Its locks go to those who wait."),
    action: "End the lease",
    path: "api/leases/end",
    body: { id },
    done: `Lease ${id} has ended.`,
  });
  return button("End the lease", end, { "aria-label": `End the lease ${id}` });
}

function oneLease(answer) {
  const { lease } = answer;
  if (!lease) return nothing(answer, "lease", "This lease has ended, or never existed.");
  return [
    make("p", {},
      lease.owner && ["It belongs to ", userText(lease.owner), ". "],
      `Time left: ${known(lease.remaining, duration)}. `,
      lease.is_shared ? SHARED : `Its owner can renew it for another ${duration(lease.ttl)}.`),
    may.endLease(lease.owner) && make("p", { class: "further" }, endButton(lease)),
    make("h3", {}, lease.count === 1 ? "1 key ends with it" : `${count(lease.count)} keys end with it`),
    make("ul", { class: "names" },
      (lease.keys ?? []).map((key) => make("li", { "data-key": key }, make("a", { href: addressOf(key) }, keyText(key))))),
  ];
}
