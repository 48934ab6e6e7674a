/* The part "Jobs": the last and the next run of each schedule. #jobs/PATH looks only below a path. */

import { confirmFirst } from "./dialog.js";
import { button, make, table } from "./elements.js";
import { count, dated, duration, latency } from "./format.js";
import { when } from "./moments.js";
import { nothing } from "./notices.js";
import { part, pathLinks } from "./part.js";
import { may, send } from "./session.js";
import { keyText, nameText, query } from "./text.js";

const PERIOD_MS = 2000;
const COLUMNS = [
  ["Name", "keys"], ["Next run"], ["Schedule"], ["Last run"], ["Outcome", "keys"], ["Took", "number"], ["Worker"],
];
// The label, what will happen, and what has happened.
const ACTIONS = {
  pause: ["Pause", "No scheduled run begins until the job is resumed. A run that has begun goes on.", " is paused."],
  resume: ["Resume", "The job runs by its schedule again.", " runs by its schedule again."],
  run: ["Run now", "One worker runs the job once, apart from its schedule.", " will run as soon as a worker takes it."],
};

export const { show, hide } = part(({ key: path }) => ({
  periodMs: PERIOD_MS,
  path: () => `api/jobs${query({ path })}`,
  head: () => [make("h2", {}, "Jobs", path && [" below ", keyText(path)]), pathLinks("jobs", path)],
  view: jobs,
}));

const code = (text) => make("code", {}, text);
const unixTime = (text) => Date.parse(text) / 1000;

function jobs(answer) {
  const { jobs: shown } = answer;
  if (!shown.length) {
    return nothing(answer, "jobs",
      "There is no job here. ", code("assent cron"), " and the recipe ", code("Schedule"), " make them.");
  }
  const hasActions = shown.some(({ name }) => may.writePath(name));
  return [
    table("Jobs", hasActions ? [...COLUMNS, ["Actions"]] : COLUMNS, shown.map((job) => row(job, hasActions))),
    make("p", { class: "quiet" },
      "Times are in your browser’s zone. The command ", code("assent jobs"), " pauses a job, runs it now, or removes it."),
  ];
}

function row(job, hasActions) {
  const run = job.running.at(-1) ?? job.last;
  return {
    key: job.name,
    cells: [
      keyText(job.name),
      [next(job), job.is_requested && note("an extra run is asked for")],
      [nameText(job.when), job.zone !== "UTC" && note(nameText(job.zone))],
      run ? when([unixTime(run.started), true]) : "never",
      outcome(job),
      run?.duration_seconds == null ? "–" : took(run.duration_seconds),
      run ? nameText(run.worker) : "–",
      ...(hasActions ? [may.writePath(job.name) && [action(job.next_due ? "pause" : "resume", job), action("run", job)]] : []),
    ],
  };
}

function action(verb, { name }) {
  const [label, effect, done] = ACTIONS[verb];
  const confirm = () => confirmFirst({
    title: [`${label}: `, keyText(name)],
    content: make("p", {}, effect),
    action: label,
    run: () => send(`api/jobs/${verb}`, { name }),
    done: make("span", {}, keyText(name), done),
  });
  return button(label, confirm);
}

const note = (...text) => make("span", { class: "message" }, text);
const took = (seconds) => (seconds < 60 ? latency(seconds) : duration(seconds));

function next({ next_due, overdue_seconds }) {
  if (!next_due) return "paused";
  if (overdue_seconds) return make("strong", {}, `overdue by ${duration(overdue_seconds)}`);
  return make("time", { datetime: next_due }, dated(unixTime(next_due)));
}

/** A run that was lost or has failed stays in the counts, though later ones succeed. */
function outcome({ running, last, counts }) {
  const now = running.length ? "running" : (last?.outcome ?? "–");
  const isWrong = !running.length && last && last.outcome !== "ok";
  return [
    isWrong ? make("strong", {}, now) : now,
    isWrong && last.error && note(make("bdi", {}, nameText(last.error))),
    counts.failed + counts.died > 0 &&
      note(`${count(counts.ok)}\u00a0ok, ${count(counts.failed)}\u00a0failed, ${count(counts.died)}\u00a0died`),
  ];
}
