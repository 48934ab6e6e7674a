/* The part "Locks": who holds each lock or semaphore or leads each election, since when, and who waits. #locks/NAME shows one. */

import { button, make, table } from "./elements.js";
import { count } from "./format.js";
import { endLease } from "./lease_ending.js";
import { when } from "./moments.js";
import { nothing } from "./notices.js";
import { part } from "./part.js";
import { may } from "./session.js";
import { addressOf, keyText, query, userText, valueText } from "./text.js";

const PERIOD_MS = 2000;
const COLUMNS = [["Name", "keys"], ["Held by", "keys"], ["User"], ["Since"], ["Waiting", "number"]];
const LINE_COLUMNS = [
  ["Place"], ["Who", "keys"], ["User"], ["Since"], ["Token", "number"], ["Lease", "number"], ["Key", "keys"],
];
const SIZE = /^size=\d+$/; // is all that the contender for a slot says
const HINT = "Parties and barriers look like locks here, but let in more than the first.";

export const { show, hide } = part(({ key: name }) => ({
  periodMs: PERIOD_MS,
  path: () => `api/locks${query({ name })}`,
  head: () => make("h2", {}, name ? keyText(name) : "Locks and elections"),
  view: name ? oneLock : allLocks,
}));

function allLocks(answer) {
  if (!answer.locks.length) return nothing(answer, "locks", "Nobody holds a lock or leads an election.");
  const row = ({ name, contenders: [first], count: places, holders, slots, since }) => ({
    key: name,
    cells: [
      make("a", { href: addressOf(name, {}, "locks") }, keyText(name)),
      slots || holders > 1
        ? make("a", { href: addressOf(name, {}, "locks") }, slots ? `${count(holders)} of ${count(slots)} slots` : `${count(holders)} readers`)
        : who(first),
      userText(holders === 1 && first.owner),
      when(since),
      count(places - holders),
      ...(may.endLease() ? [holders === 1 && freeButton(name, first, holders, slots)] : []),
    ],
  });
  return [
    table("Locks and elections", may.endLease() ? [...COLUMNS, ["Action"]] : COLUMNS, answer.locks.map(row)),
    make("p", { class: "quiet" }, HINT),
  ];
}

/** What a contender says of itself: an election has a name for each, and a lock taken with the command line, too. */
function who({ says, lease }) {
  return says && !SIZE.test(says) ? make("bdi", {}, valueText(says)) : make("a", { href: `#leases/${lease}` }, `lease ${lease}`);
}

/** The token names the holder, so the lock is not taken from one who got it a moment ago. */
function freeButton(name, { token, says, lease }, holders, slots) {
  const free = () => endLease(lease, {
    title: ["Free the lock ", keyText(name)],
    notes: [
      make("p", {},
        says && !slots && ["Its holder is ", make("bdi", {}, valueText(says)), ". "],
        slots ? "Only its slot is freed." : holders > 1 ? "The other readers keep the lock." : "The next in the line gets the lock."),
      make("p", { class: "refusal" }, "If the holder still runs, it may work on until it notices the loss. Stop it first if you can."),
    ],
    action: "Free the lock",
    path: "api/locks/free",
    body: { name, token },
    done: make("span", {}, "The lock ", keyText(name), " was taken from its holder."),
  });
  return button("Free the lock", free);
}

function oneLock(answer) {
  const [lock] = answer.locks;
  if (!lock) return nothing(answer, "locks", "Nobody holds this lock or waits for it.");
  const { name, contenders, holders, slots } = lock;
  const mayFree = (contender, at) => at < holders && may.endLease(contender.owner);
  const hasActions = contenders.some(mayFree);
  const row = (contender, at) => ({
    key: contender.token,
    cells: [
      at < holders ? "holds it" : `${at + 1}`,
      who(contender),
      userText(contender.owner),
      at ? "" : when(lock.since),
      contender.token,
      make("a", { href: `#leases/${contender.lease}` }, contender.lease),
      make("a", { href: addressOf(contender.key) }, keyText(contender.key)),
      ...(hasActions ? [mayFree(contender, at) && freeButton(name, contender, holders, slots)] : []),
    ],
  });
  return [
    slots > 0 && make("p", { class: "routine" },
      `A semaphore of size ${count(slots)}. Holders: ${count(holders)}. Waiting: ${count(lock.count - holders)}.`),
    lock.is_of_recipe && make("p", { class: "routine" },
      "This is no lock, but the line of a recipe, such as the workers of a queue. A lock of this name waits behind them."),
    table("Line", hasActions ? [...LINE_COLUMNS, ["Action"]] : LINE_COLUMNS, contenders.map(row)),
    lock.count > contenders.length && make("p", { class: "quiet" }, `These are the first ${count(contenders.length)} of ${count(lock.count)}.`),
  ];
}
