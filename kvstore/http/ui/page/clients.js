/* The part "Clients": what each user and each client does, the busiest paths, and the limits of users. */

import { command, make, table } from "./elements.js";
import { bytes, count } from "./format.js";
import { isComplete, nothing } from "./notices.js";
import { part } from "./part.js";
import { keyText, nameText, searchAddress, userText } from "./text.js";

const PERIOD_MS = 2000;
const numbers = (...headings) => headings.map((heading) => [heading, "number"]);
const LOAD_COLUMNS = numbers("Reads a second", "Writes a second", "Refused a second", "Bytes sent a second",
  "Bytes received a second", "Waiting", "Watches");
const USER_COLUMNS = [["User"], ...LOAD_COLUMNS, ...numbers("Leases", "Connections")];
const CLIENT_COLUMNS = [["Client", "keys"], ["User"], ["Address"], ["Node"], ...LOAD_COLUMNS];
const PATH_COLUMNS = [["Path", "keys"], ...numbers("Reads a second", "Writes a second")];
const LIMIT_COLUMNS = [["User"], ...numbers("Requests per second", "Bytes per second", "Leases", "Watches")];

export const { show, hide } = part(() => ({
  periodMs: PERIOD_MS,
  path: () => "api/clients",
  head: () => make("h2", {}, "Clients"),
  view: (answer) => [users(answer), paths(answer), clients(answer), limits(answer)],
}));

const section = (title, ...content) => make("section", { "data-key": title }, make("h3", {}, title), content);
const rate = (value) => (value > 0 && value < 9.95 ? value.toFixed(1) : count(value));

function load({ reads, writes, refused, received_bytes, sent_bytes, waiting, watches }) {
  return [
    rate(reads), rate(writes), refused > 0 ? make("strong", {}, rate(refused)) : "0",
    bytes(received_bytes), bytes(sent_bytes), count(waiting), count(watches),
  ];
}

function users({ users: all }) {
  const row = (each) => ({
    key: each.user,
    cells: [userText(each.user), ...load(each), count(each.leases), count(each.connections)],
  });
  return all.length > 0 && section("Users", [
    table("Users", USER_COLUMNS, all.map(row)),
    make("p", { class: "quiet" }, "Rates are those of the last five seconds, at all nodes together."),
  ]);
}

function paths(answer) {
  const { paths: all } = answer;
  const row = ({ path, reads, writes }) => ({
    key: path,
    cells: [make("a", { href: searchAddress(path) }, keyText(path)), rate(reads), rate(writes)],
  });
  return section("Busiest paths", all.length
    ? [table("Busiest paths", PATH_COLUMNS, all.map(row)), make("p", { class: "quiet" }, "Estimated from samples.")]
    : nothing(answer, "paths", "No path is busy."));
}

function clients({ clients: some }) {
  if (!some.length) return null;
  const row = (each) => ({
    key: `${each.node} ${each.address} ${each.user}`,
    cells: [
      [
        nameText(each.name),
        each.host && make("div", { class: "quiet place" }, nameText(each.host), each.pid > 0 && `, process ${each.pid}`),
      ],
      userText(each.user),
      [each.address, each.via && make("span", { class: "quiet" }, " through a proxy")],
      each.node,
      ...load(each),
    ],
  });
  return section("Clients",
    table("Clients", CLIENT_COLUMNS, some.map(row)),
    make("p", { class: "quiet" }, "A client says its name, host and process itself. The node sees its user and address."));
}

function limits(answer) {
  const { limits: all } = answer;
  if (!all) return null;
  const limit = (value, written = count) => (value ? written(value) : "–");
  const row = ({ user, requests_per_second: requests, bytes_per_second: size, leases, watches }) => ({
    key: user,
    cells: [nameText(user), limit(requests), limit(size, bytes), limit(leases), limit(watches)],
  });
  return section("Limits", all.length
    ? table("Limits", LIMIT_COLUMNS, all.map(row))
    : [
        nothing(answer, "limits", "No user has a limit. This command sets one:"),
        isComplete(answer, "limits") && command("assent user limit NAME --requests-per-second 1000"),
      ]);
}
