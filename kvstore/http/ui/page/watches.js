/* The part "Watches": how many clients watch, at which node, and what they are sent. */

import { make, table } from "./elements.js";
import { count, known } from "./format.js";
import { part } from "./part.js";

const PERIOD_MS = 2000;
const COLUMNS = [
  ["Node"], ["Clients", "number"], ["Streams", "number"], ["Messages a second", "number"], ["Lost messages", "number"],
];
const HINT =
  "A stream is a key, a path or a range that somebody watches. A node makes each message once, however many clients " +
  "watch the stream. Nodes count their streams, and do not tell what they are of.";

export const { show, hide } = part(() => {
  let [former, newest] = [null, null];
  return {
    periodMs: PERIOD_MS,
    path: () => "api/watches",
    head: () => make("h2", {}, "Watches"),
    onAnswer: (answer) => ([former, newest] = [newest, answer]),
    view: (answer) => nodes(answer, former),
  };
});

function nodes({ at, nodes: now }, former) {
  const row = (node) => {
    const before = former?.nodes.find(({ name }) => name === node.name)?.messages_total;
    const rate = ((node.messages_total ?? NaN) - (before ?? NaN)) / (at - former?.at);
    const numbers = [node.watchers, node.streams, rate >= 0 ? rate : null, node.dropped_total];
    return { key: node.name, cells: [node.name, ...numbers.map((number) => known(number, count))] };
  };
  return [
    table("Watches", COLUMNS, now.map(row)),
    make("p", { class: "quiet" }, HINT),
  ];
}
