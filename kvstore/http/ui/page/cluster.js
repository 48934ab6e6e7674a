/* The part "Cluster": what to do, the nodes, the last hour, and the members. */

import { command, make, table, update } from "./elements.js";
import { bars, curves, decadeScale, linearScale, timeAt, times } from "./curves.js";
import { bytes, clock, count, duration, known, latency, share } from "./format.js";
import { withCommands } from "./notices.js";
import { follow, showSeconds } from "./overview.js";
import { session } from "./session.js";

const SPANS = { "5 minutes": 300, "1 hour": 3600 };
const MAX_LANES = 8;
const MOMENTS = ["restarted", "voters"]; // what happens without lasting

let element;
let unfollow = () => {};
const width = new ResizeObserver(() => render()); // the curves are drawn pixel by pixel
let overview;
let pointedAt = null; // the time that the reader points at; null: now

export function show(place) {
  element = place;
  width.disconnect();
  width.observe(element);
  unfollow();
  unfollow = follow((newest) => {
    overview = newest;
    render();
  });
}

export function hide() {
  unfollow();
  width.disconnect();
}

function choose(seconds) {
  pointedAt = null;
  showSeconds(seconds);
}

function render() {
  if (!overview?.nodes) return; // the server has not answered yet
  update(element, whatToDo(), nodes(), lately(), happened(), members());
}

function section(title, ...content) {
  return make("section", { "data-key": title }, make("h2", {}, title), content);
}

// ---------------------------------------------------------------- what to do

function whatToDo() {
  if (!overview.findings.length) return null;
  return make("section", { "data-key": "findings" },
    make("h2", { class: "unseen" }, "What to do"),
    make("ol", { class: "findings" }, overview.findings.map((finding) =>
      make("li", { "data-key": `${finding.name} ${finding.subject}`, "data-level": finding.level },
        make("div", { class: "titled" }, make("h3", {}, finding.title), make("p", { class: "quiet" }, cause(finding))),
        make("p", {}, withCommands(finding.advice)),
        finding.command ? command(finding.command) : null))));
}

/** "for 6 min: n1 hears nothing from n2", as far as it is known */
function cause({ title, text, since }) {
  return [since ? `for ${duration(overview.at - since)}` : "", title.toLowerCase().includes(text.toLowerCase()) ? "" : text].filter(Boolean).join(": ");
}

// ---------------------------------------------------------------- nodes

const NODE_COLUMNS = [
  ["Node"], ["Role"], ["Entries behind", "number"], ["Latency", "number"], ["Packets lost", "number"],
  ["Sync latency", "number"], ["Disk free", "number"], ["Memory", "number"], ["Keys and values", "number"],
  ["Watchers", "number"], ["Version"],
];

const OFF_DUTY = ["silent", "fenced", "waiting"];
/** What is too much, and how it is written. Times are those of the alert rules. */
const LIMITS = { answer_seconds: [0.15, latency], lost_share: [0.01, share], sync_seconds: [0.5, latency] };

function nodes() {
  return section("Nodes", table("Nodes", NODE_COLUMNS, overview.nodes.map((node) => ({
    key: node.name,
    level: node.level,
    cells: [
      node.name,
      toned(OFF_DUTY.includes(node.role), role(node)),
      known(node.behind, count),
      ...Object.entries(LIMITS).map(([field, [most, written]]) => toned(node[field] > most, known(node[field], written))),
      toned(node.space_free_bytes < node.space_wanted_bytes, known(node.space_free_bytes, bytes)),
      known(node.memory_bytes, bytes),
      known(node.store_bytes, bytes),
      known(node.watchers, count),
      node.version ?? "–",
    ],
  }))));
}

const toned = (isWrong, text) => (isWrong ? make("strong", {}, text) : text);

function role({ role, answered_at: answeredAt }) {
  if (role !== "silent") return role;
  return answeredAt ? `silent for ${duration(overview.at - answeredAt)}` : "silent";
}

// ---------------------------------------------------------------- curves

function lately() {
  const { rates, happenings } = overview;
  const steps = rates.writes.length;
  const axis = { began: rates.began, ended: rates.began + steps * rates.step, width: Math.max(280, element.clientWidth - 2) };
  const at = Math.floor((pointedAt - axis.began) / rates.step);
  const lanes = lanesOf(happenings, axis);
  const strips = [
    { title: "Requests per second", unit: count, scale: linearScale, lines: { writes: "writes", reads: "reads" } },
    {
      title: "Latency, p99", unit: latency, scale: decadeScale,
      lines: { writes: "write_seconds", reads: "read_seconds" },
    },
    { title: "Errors per second", unit: count, scale: linearScale, lines: { refused: "refused" } },
  ];
  const values = ({ lines, unit }) =>
    Object.entries(lines).map(([name, field]) =>
      [name, known(pointedAt === null ? rates.newest?.[field] : rates[field][at], unit)]);
  const spoken = `${clock(pointedAt ?? axis.ended)}: ${strips
    .map((each) => `${each.title}: ${values(each).map((pair) => pair.join(" ")).join(", ")}`)
    .join(". ")}`;

  return make("section", { "data-key": "lately" },
    make("div", { class: "heading" },
      make("h2", {}, "Activity"),
      Object.entries(SPANS).map(([name, seconds]) =>
        make("button", { type: "button", "aria-pressed": String(axis.ended - axis.began === seconds), onclick: () => choose(seconds) }, name)),
      make("span", { class: "quiet" }, pointedAt === null ? "" : `at ${clock(pointedAt)}`)),
    make("div", {
      class: "sheet", tabindex: "0", role: "group", "aria-label": "Curves. The arrow keys read out earlier values",
      onpointerdown: (event) => pointByHand(event, axis),
      onpointermove: (event) => pointByHand(event, axis),
      onpointerleave: () => point(null),
      onkeydown: (event) => pointByKey(event, axis, rates.step),
    },
      bars(axis, lanes.map(({ name, bars: own }) => `${name}: ${own.map(({ text }) => text).join(", ")}`).join(". "), lanes, pointedAt),
      strips.map((each) => [
        make("p", { class: "legend" }, make("span", {}, each.title), values(each).map(([name, value]) =>
          make("span", { class: `line ${name}` }, make("span", {}, `${name} `), make("b", {}, value)))),
        curves(axis, `${each.title}: ${values(each).map((pair) => pair.join(" ")).join(", ")}`,
          Object.entries(each.lines).map(([kind, field]) => ({ kind, values: rates[field] })), each.scale, each.unit, pointedAt),
      ]),
      times(axis),
      make("p", { class: "unseen", role: "status" }, pointedAt === null ? "" : spoken)));
}

function point(time) {
  if (time === pointedAt) return;
  pointedAt = time;
  render();
}

function pointByHand({ clientX, currentTarget }, axis) {
  point(timeAt(axis, clientX - currentTarget.getBoundingClientRect().left));
}

function pointByKey(event, { began, ended }, step) {
  const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10 }[event.key];
  if (event.key === "Escape") point(null);
  if (!steps) return;
  event.preventDefault();
  point(Math.min(ended - step / 2, Math.max(began + step / 2, (pointedAt ?? ended - step / 2) + steps * step)));
}

/** Who led, and below it a lane for each node and fault. */
function lanesOf(happenings, axis) {
  const lanes = new Map([["leader", []]]);
  for (const { kind, subject, began_at: began, ended_at: ended } of happenings) {
    if ((ended ?? axis.ended) <= axis.began || MOMENTS.includes(kind)) continue;
    const isLeader = kind === "leader";
    const name = isLeader ? "leader" : subject || "cluster";
    if (!lanes.has(name)) lanes.set(name, []);
    lanes.get(name).push({
      kind: isLeader ? "led" : kind === "silent" ? "fault" : "alarm", began, ended: ended ?? axis.ended, text: isLeader ? subject : said(kind),
    });
  }
  return [...lanes].slice(0, MAX_LANES).map(([name, own]) => ({ name, bars: own }));
}

/** "space_low" → "space low" */
const said = (kind) => kind.replace("member_", "").replaceAll("_", " ");

// ---------------------------------------------------------------- what happened

function happened() {
  const { at, watched_since: since } = overview;
  const wasThere = (began) => began === since; // at the first look of the server
  const lasted = (began, ended) => `${wasThere(began) ? "at least " : ""}${duration((ended ?? at) - began)}${ended === null ? " so far" : ""}`;
  const rows = overview.happenings.toReversed().map(({ kind, subject, text, began_at: began, ended_at: ended }) => ({
    key: `${kind} ${subject} ${began}`,
    cells: [
      `${wasThere(began) ? "before " : ""}${clock(began)}`,
      what(kind, subject, text),
      MOMENTS.includes(kind) ? "" : lasted(began, ended),
    ],
  }));
  return section("What happened in the last hour",
    since > at - SPANS["1 hour"] && make("p", { class: "quiet routine" },
      `The server of this page has watched only since ${clock(since)}, when it was started. It knows nothing of the time before.`),
    rows.length
      ? table("What happened in the last hour", [["Began", "clock"], ["What"], ["Lasted", "number"]], rows)
      : make("p", { class: "quiet" }, "Nothing happened."));
}

function what(kind, subject, text) {
  if (kind === "leader") return `${subject} leads (${text})`;
  if (kind === "silent") return `${subject} does not answer`;
  if (kind === "restarted") return `${subject} was started again`;
  if (kind === "voters") return text;
  return `Alarm: ${text || `${subject} ${said(kind)}`}`;
}

// ---------------------------------------------------------------- members

const MEMBER_COLUMNS = [["Member"], ["Vote"], ["Peer endpoint"], ["Client endpoint"]];
const VOTES = {
  voter: "votes", learner: "learns, without a vote", spare: "will replace a lost voter", leaving: "leaves",
  waiting: "waits to be added", removed: "was removed",
};

function members() {
  const example = overview.nodes.find(({ role }) => role === "silent") ?? overview.nodes.at(-1);
  const commands = [
    ["Tell the commands where the nodes are", `export ASSENT_ENDPOINTS=${overview.endpoints}`],
    ["Hand leadership over, before work on the leader", "assent move-leader"],
    ["Add a node that runs and waits", "assent member add NAME tcp://HOST:PORT"],
    [`Give the place of ${example?.name} to another node`, `assent member replace ${example?.name} NAME tcp://HOST:PORT`],
    ["Look at everything that could be wrong", "assent doctor"],
  ];
  if (!overview.shows_store && !session.has_login) {
    commands.push([
      "Serve a page that also shows keys, leases and locks: those that the user of this key may read",
      "assent http --listen 127.0.0.1:7309 --keys FILE", // a node on that machine may have the usual port
    ]);
  }
  return section("Members",
    table("Members", MEMBER_COLUMNS, overview.nodes.map((node) => ({
      key: node.name,
      cells: [node.name, VOTES[node.member] ?? "–", node.peer_endpoint ?? "–", node.client_endpoint || "–"],
    }))),
    make("details", {},
      make("summary", {}, "Commands to copy"),
      commands.map(([purpose, text]) => [make("p", {}, purpose), command(text)])));
}
