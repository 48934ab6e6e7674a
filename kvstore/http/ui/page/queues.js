/* The part "Queues": how many jobs each queue has. #queues/PATH looks below a path, and #queues/NAME?dead=1 shows
 * the dead jobs of one queue. */

import { Dialog } from "./dialog.js";
import { button, make, table } from "./elements.js";
import { count, duration } from "./format.js";
import { when } from "./moments.js";
import { nothing } from "./notices.js";
import { part, pathLinks } from "./part.js";
import { consult, may, send } from "./session.js";
import { addressOf, keyText, nameText, query, valueText } from "./text.js";

const PERIOD_MS = 2000;
const COLUMNS = [["Queue", "keys"], ...["Waiting", "Oldest", "Delayed", "Claimed", "Dead", "Workers"].map((state) => [state, "number"])];
const DEAD_COLUMNS = [["Job", "words"], ["Died"], ["Attempts", "number"], ["Last error", "words"]];

export const { show, hide } = part(({ key, parameters: { dead, after } }) => (dead
  ? {
      periodMs: PERIOD_MS,
      path: () => `api/queues/dead${query({ name: key, after })}`,
      head: () => make("h2", {}, "Dead jobs of ", keyText(key)),
      view: (answer) => deadJobs(key, after, answer),
    }
  : {
      periodMs: PERIOD_MS,
      path: () => `api/queues${query({ path: key })}`,
      head: () => [make("h2", {}, "Queues", key && [" below ", keyText(key)]), pathLinks("queues", key)],
      view: queues,
    }));

const note = (content) => make("span", { class: "message" }, content);
const jobs = (number) => (number === 1 ? "1 job" : `${count(number)} jobs`);

function queues(answer) {
  const row = ({ name, waiting, delayed, claimed, dead, workers, oldest_seconds: oldestSeconds }) => ({
    key: name,
    cells: [
      keyText(name), count(waiting), waiting ? duration(oldestSeconds) : "–", count(delayed), count(claimed),
      dead ? make("a", { href: addressOf(name, { dead: 1 }, "queues") }, count(dead)) : "0",
      count(workers),
    ],
  });
  return [
    answer.queues.length ? table("Queues", COLUMNS, answer.queues.map(row)) : nothing(answer, "queues", "No queue has jobs here."),
    make("p", { class: "quiet" },
      "Oldest is the longest wait of a waiting job. Workers hold a job or wait for one. A queue with neither is not listed. ",
      "An address that ends like ", make("code", {}, "#queues/app"), " shows those below one path."),
  ];
}

function deadJobs(name, after, answer) {
  if (!answer.jobs.length) return nothing(answer, "jobs", after ? "No further job is dead." : "This queue has no dead jobs.");
  const mayRetry = may.writePath(name);
  const row = ({ id, key, value, is_cut: isCut, died, attempts, error, is_error_cut: isErrorCut, is_claimed: isClaimed }) => ({
    key: id,
    cells: [
      [
        value === undefined ? "Reading …" : make("bdi", { class: "value" }, valueText(value), isCut && " …"),
        note(make("a", { href: addressOf(key) }, nameText(id))),
        isClaimed && note("claimed by a worker"),
      ],
      when(died) || "–",
      attempts ? count(attempts) : "–",
      error ? [make("bdi", { class: "value" }, valueText(error)), isErrorCut && note("Only this beginning of the error was kept.")] : "–",
      ...(mayRetry ? [!isClaimed && retryButton("Retry", { name, id })] : []),
    ],
  });
  return [
    mayRetry && make("p", { class: "bar" }, retryButton("Retry all", { name })),
    table("Dead jobs", mayRetry ? [...DEAD_COLUMNS, ["Action"]] : DEAD_COLUMNS, answer.jobs.map(row)),
    answer.more_after && make("p", {}, make("a", { href: addressOf(name, { dead: 1, after: answer.more_after }, "queues") }, "Show the next")),
  ];
}

/** Without an `id`, it is for all dead jobs. */
function retryButton(label, { name, id }) {
  const title = [`${label}: `, keyText(name)];
  async function show(dialog) {
    const { count: total, claimed, revision, has_other_keys: hasOthers } = await consult("api/queues/plan", { name, id });
    const subject = id ? ["The job ", nameText(id), " goes"] : `${jobs(total)} ${total === 1 ? "goes" : "go"}`;
    const content = [
      make("p", { class: "totals" }, subject, " back into the queue, with fresh attempts.",
        claimed > 0 && ` Left out: ${jobs(claimed)} that a worker has claimed.`),
      !hasOthers && make("p", { class: "refusal" },
        keyText(name), " has no other key: no job, and no waiting worker. If ", keyText(`${name}/dead`),
        " is a queue of its own, this moves its jobs to where no worker takes them."),
    ];
    const run = async () => tellRetried(dialog, title, await send("api/queues/retry", { name, id, revision, count: total }));
    dialog.step({ title, content, action: total > 0 && (id ? label : `Retry ${jobs(total)}`), run });
  }
  return button(label, () => {
    const dialog = new Dialog();
    dialog.load(title, () => show(dialog));
  });
}

export function tellRetried(dialog, title, { moved, left, left_count: leftCount }) {
  const words = `Retried ${jobs(moved)}.${leftCount ? ` Not retried: ${jobs(leftCount)}.` : ""}`;
  dialog.finish(words);
  if (!leftCount) return;
  const reasons = left.map(([id, why]) => make("li", {}, nameText(id), ` ${why}`));
  new Dialog().step({ title, content: [make("p", {}, words), make("ul", { class: "names" }, reasons)] });
}
