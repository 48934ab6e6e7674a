/* The part "Locks": who holds each lock or leads each election, since when, and who waits. #locks/NAME shows one. */

import { confirmFirst } from "./dialog.js";
import { button, make, table, update } from "./elements.js";
import { count } from "./format.js";
import { when } from "./moments.js";
import { refusal, stale } from "./notices.js";
import { askEach } from "./server.js";
import { may, send } from "./session.js";
import { addressOf, keyText, parseAddress, query, userText, valueText } from "./text.js";

const PERIOD_MS = 2000;
const COLUMNS = [["Name", "keys"], ["Held by", "keys"], ["User"], ["Since"], ["Waiting", "number"]];
const QUEUE_COLUMNS = [
  ["Place"], ["Who", "keys"], ["User"], ["Since"], ["Token", "number"], ["Lease", "number"], ["Key", "keys"],
];
const ADVICE =
  "To find all locks, this page needs the right “operate”. One of them can be shown by its name, as in #locks/app/leader.";
const HINT =
  "The first in the queue holds a lock. Readers’ locks, parties and barriers have such queues, too, and let in " +
  "more than the first.";
let asking;

export function show(element, argument) {
  asking?.stop();
  const { key: name } = parseAddress(argument);
  asking = askEach(PERIOD_MS, () => `api/locks${query({ name })}`,
    (answer) => update(element,
      make("h2", {}, name ? keyText(name) : "Locks and elections"),
      stale(answer),
      name ? oneLock(answer) : allLocks(answer)),
    (error) => update(element,
      make("h2", {}, "Locks and elections"),
      refusal(error, ADVICE)));
}

export function hide() {
  asking.stop();
}

function allLocks({ locks, count: total, is_all }) {
  if (!locks.length && is_all) return make("p", {}, "Nobody holds a lock or leads an election.");
  const row = ({ name, contenders, count: places, since }) => ({
    key: name,
    cells: [
      make("a", { href: addressOf(name, {}, "locks") }, keyText(name)),
      contenders.length ? who(contenders[0]) : "unknown",
      userText(contenders[0]?.owner),
      when(since),
      count(places - 1),
      ...(may.endLease() ? [contenders.length > 0 && freeButton(name, contenders[0])] : []),
    ],
  });
  return [
    table("Locks and elections", may.endLease() ? [...COLUMNS, ["Action"]] : COLUMNS, locks.map(row)),
    make("p", { class: "quiet" },
      !is_all && `These are ${count(locks.length)} of ${count(total)} locks, or more. `,
      HINT),
  ];
}

/** What a contender says of itself: an election has a name for each, and a lock taken with the command line, too. */
function who({ says, lease }) {
  return says ? make("bdi", {}, valueText(says)) : make("a", { href: `#leases/${lease}` }, `lease ${lease}`);
}

/** The token names the holder, so the lock is not taken from one who got it a moment ago. */
function freeButton(name, { token, says, lease, owner }) {
  const free = () => confirmFirst({
    title: ["Free the lock ", keyText(name)],
    content: [
      make("p", {},
        says && ["Its holder is ", make("bdi", {}, valueText(says)), ". "],
        `This ends lease ${lease}`, owner && [" of the user ", userText(owner)], ", with all its keys. ",
        "The next in the queue gets the lock."),
      make("p", { class: "refusal" }, "If the holder still runs, it may work on until it notices the loss. Stop it first if you can."),
    ],
    action: "Free the lock",
    isRisky: true,
    run: () => send("api/locks/free", { name, token }),
    done: make("span", {}, "The lock ", keyText(name), " was taken from its holder."),
  });
  return button("Free the lock", free);
}

function oneLock({ locks: [lock] }) {
  if (!lock) return make("p", {}, "Nobody holds this lock or waits for it.");
  if (!lock.contenders.length) return make("p", {}, `${count(lock.count)} keys are below this name: too many to sort.`);
  const row = (contender, at) => ({
    key: contender.token,
    cells: [
      at ? `${at + 1}` : "holds it",
      who(contender),
      userText(contender.owner),
      at ? "" : when(lock.since),
      contender.token,
      make("a", { href: `#leases/${contender.lease}` }, contender.lease),
      make("a", { href: addressOf(contender.key) }, keyText(contender.key)),
    ],
  });
  const hidden = lock.count - lock.contenders.length;
  return [
    table("Queue", QUEUE_COLUMNS, lock.contenders.map(row)),
    hidden > 0 && make("p", { class: "quiet" }, `${count(hidden)} more wait.`),
    may.endLease(lock.contenders[0].owner) && make("p", { class: "further" }, freeButton(lock.name, lock.contenders[0])),
  ];
}
