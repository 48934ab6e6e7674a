/* Changes of many keys: delete a path, undo a revision, revert to a moment. The server makes a plan, the user
 * reads it, and the server carries out that plan or none. */

import { Dialog, messageField } from "./dialog.js";
import { useOlderValue } from "./editor.js";
import { button, make, moveInList, update } from "./elements.js";
import { count, keyCount as keys } from "./format.js";
import { atText, byAuthor, when } from "./moments.js";
import { refusal, withCommands } from "./notices.js";
import { consult, may, send } from "./session.js";
import { keyText } from "./text.js";
import { differenceView } from "./values.js";

const MAX_OPEN = 3; // a plan with more keys shows each difference on demand
const VERBS = { deleted: "delete", changed: "change", created: "create" }; // in the order of the totals

const WORDS = { delete: ["Delete", "Deleted"], undo: ["Undo", "Undid"], revert: ["Revert", "Reverted"] }; // by action
const NAMED = 3; // of the keys that are left out, in the totals and the result

const some = (action, number) => (action === "undo" ? keys(number).replace("key", "change") : keys(number));
const sum = (counts = {}) => Object.values(counts).reduce((all, each) => all + each, 0);
const leftOut = ({ skipped, more_skipped: more }) => skipped.length + sum(more);

export function deletePath(path) {
  propose({ action: "delete", path }, ["Delete the path ", keyText(path)]);
}

export function undoButton(revision) {
  const undo = () => propose({ action: "undo", revision }, `Undo revision ${revision}`);
  return button("Undo", undo, { "aria-label": `Undo revision ${revision}` });
}

/** `to` is a revision or a time. `match` is "key", or "tree" for the key with all below it. */
export function revertButton(label, path, to, match) {
  const isRevision = /^\d+$/.test(to);
  const moment = isRevision ? `revision ${to}` : atText(to);
  const what = { action: "revert", path, to: isRevision ? Number(to) : to, match };
  const title = [match === "key" ? "Revert the key " : "Revert the path ", keyText(path), ` to ${moment}`];
  return button(label, () => propose(what, title), { "aria-label": `${label}: ${moment}` });
}

function propose(what, title) {
  const dialog = new Dialog();
  const [messageLabel, message] = messageField();
  const read = async (asked) => show(asked, await consult("api/plan", asked), false);
  let hasBegun = false; // an attempt has failed, perhaps after some of its revisions

  function show(asked, plan, isRenewed) {
    const { changes, skipped } = plan;
    if (plan.message) message.placeholder = plan.message;
    const readOnly = changes.filter(({ key }) => !may.write(key));
    const canApply = changes.length > 0 && !readOnly.length && !plan.refusal; // the cluster would refuse it
    const leaves = (why) => skipped.some(({ code }) => code === why) || Boolean(plan.more_skipped?.[why]);
    const canForce = asked.action === "undo" && !asked.force && leaves("changed_since");
    dialog.step({
      title,
      content: [
        totalsView(plan),
        olderView(plan.older),
        isRenewed && make("p", { class: "refusal", role: "alert" },
          hasBegun
            ? "Your last attempt was interrupted. This is the plan for the rest."
            : "Nothing was written: keys have changed meanwhile. This is the new plan."),
        readOnlyView(readOnly),
        plan.refusal && refusal({ message: `this plan cannot be carried out: ${plan.refusal}` }),
        asked.jobs && refusal({ message: "this plan includes counters and the state of jobs, so programs may repeat numbers, and repeat or lose work" }),
        plan.warning && refusal({ message: plan.warning }),
        plan.pieces > 0 && make("p", {}, `This change has ${count(plan.pieces)} pieces. The plan takes all of them back.`),
        planView(plan),
        canApply && messageLabel,
      ],
      action: canApply && `${WORDS[what.action][0]} ${some(what.action, sum(plan.counts))}`,
      isRisky: plan.counts.deleted > 0,
      run: () => apply(asked, plan),
      others: [
        canForce && ["Include keys changed since", () => read({ ...asked, force: true })],
        leaves("job") && ["Include jobs and counters", () => read({ ...asked, jobs: true })],
      ],
    });
  }

  async function apply(asked, plan) {
    const { digest } = plan;
    let applied;
    try {
      applied = await send("api/plan/apply", { ...asked, digest, ...(message.value && { message: message.value }) });
    } catch (error) {
      hasBegun ||= error.reason !== "plan_changed" && error.reason !== "login";
      if (error.reason !== "plan_changed") throw error;
      show(asked, error.answer.plan, true);
      return;
    }
    tellApplied(dialog, title, applied);
  }

  dialog.load(title, () => read(what));
}

export function tellApplied(dialog, title, applied) {
  const { action, done, revisions } = applied;
  const place = ["", ` in revision ${revisions[0]}`][revisions.length] ?? ` in ${revisions.length} revisions`;
  const words = () => make("span", {}, `${WORDS[action][1]} ${some(action, done)}${place}.`, leftOutWords(applied));
  dialog.finish(words(), revisions.length > 0 && undoButton(revisions[0]));
  if (applied.has_late_skips) new Dialog().step({ title, content: [make("p", {}, words()), skippedView(applied)] });
}

/** Of a plan or a result. Null if it leaves nothing out. */
function leftOutWords(plan) {
  const total = leftOut(plan) + plan.unseen;
  const named = plan.skipped.slice(0, NAMED).map(({ key, reason }, at) => [at ? ", " : ": ", keyText(key), ` (${reason})`]);
  const rest = named.length > 0 && total > named.length && ` and ${count(total - named.length)} more`;
  return total ? [` ${keys(total)} ${total === 1 ? "is" : "are"} left out`, named, rest, "."] : null;
}

function totalsView(plan) {
  const { counts, lease_notes: leaseNotes } = plan;
  const totals = Object.keys(VERBS).filter((kind) => counts[kind]).map((kind) => `${VERBS[kind]} ${keys(counts[kind])}`);
  const left = leftOutWords(plan);
  const none = left ? "The plan changes nothing." : "There is nothing to change.";
  return make("div", { class: "totals" },
    make("p", {}, totals.length ? `The plan: ${totals.join(", ")}.` : none, left),
    Object.entries(leaseNotes).map(([note, number]) =>
      make("p", {}, number === 1 ? `1 key ${note}.` : `Each of ${keys(number)} ${note}.`)));
}

function olderView({ revision, keys: leased }) {
  const row = (key) => make("li", { class: "actions" }, keyText(key), button("Use the older value", () => useOlderValue(key, revision)));
  return leased.some(may.write) && make("section", {},
    make("p", {}, "You can take back a key with a TTL or a lease by hand:"),
    make("ul", { class: "names" }, leased.filter(may.write).map(row)));
}

/** The server has put the deletes first. */
function planView(plan) {
  const { changes, counts, unseen } = plan;
  return [
    sum(counts) > changes.length && make("p", {}, `These are the first ${count(changes.length)}.`),
    changes.length > 0 && make("ul", { class: "plan", "aria-label": "Keys. The arrow keys move between them", onkeydown: (event) => moveInList(event, "summary") },
      changes.map((change, at) => changeView(change, changes.length <= MAX_OPEN, at === 0))),
    skippedView(plan),
    unseen > 0 && make("p", { class: "refusal" },
      `This plan leaves out ${keys(unseen)} that you may not read, or that the history no longer has.`),
  ];
}

function changeView(change, isOpen, isFirst) {
  const { key, kind, before, after, is_cut: isCut, lease_note: leaseNote, author, changed } = change;
  const body = make("div", {});
  const fill = () => update(body, differenceView(before, after, { isExact: true, isCut }));
  if (isOpen) fill();
  return make("li", {},
    make("details", { open: isOpen, ontoggle: fill },
      make("summary", { tabindex: isFirst ? "0" : "-1" },
        make("span", { class: "kind", "data-kind": kind }, VERBS[kind]), " ", keyText(key),
        leaseNote && make("strong", {}, ` (it ${leaseNote})`),
        author && make("span", { class: "message" }, "last changed", byAuthor(change), changed && [", ", when(changed)])),
      body));
}

function readOnlyView(changes) {
  return changes.length > 0 && make("section", { class: "read-only" },
    make("p", { class: "refusal", role: "alert" },
      `You cannot carry out this plan: you may only read ${keys(changes.length)} of it. Ask a user who may write:`),
    make("ul", { class: "names" }, changes.map(({ key }) => make("li", {}, keyText(key)))));
}

function skippedView(plan) {
  const { skipped, hint, more_skipped: more } = plan;
  return skipped.length > 0 && make("section", { class: "skipped" },
    make("h3", {}, skipped.length === 1 ? "1 key stays as it is" : `${keys(leftOut(plan))} stay as they are`),
    make("ul", { class: "names" },
      skipped.map(({ key, reason }) => make("li", {}, keyText(key), make("span", { class: "quiet" }, `: ${reason}`))),
      more && make("li", { class: "quiet" }, `and ${count(sum(more))} more, which --dry-run of the command line names`)),
    hint && make("p", { class: "quiet" }, "On the command line: ", withCommands(hint), "."));
}
