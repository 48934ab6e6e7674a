/* The part "Space": keys and bytes below each child of a path, and the quotas. #space/app shows the path /app. */

import { command, make, table, update } from "./elements.js";
import { bytes, count, share } from "./format.js";
import { refusal } from "./notices.js";
import { askEach } from "./server.js";
import { may } from "./session.js";
import { addressOf, keyText, parseAddress, query } from "./text.js";

const PERIOD_MS = 10_000; // a node looks at every key below the path for an answer
const NEARLY_FULL = 0.8;
const COLUMNS = [["Name", "keys"], ["Keys", "number"], ["Size", "number"], ["Share of the size", "number"]];
const QUOTA_COLUMNS = [["Path", "keys"], ["Size", "number"], ["Keys", "number"]];
let asking;

export function show(element, argument) {
  asking?.stop();
  const path = parseAddress(argument).key.replace(/\/$/, "");
  asking = askEach(PERIOD_MS, () => `api/space${query({ path })}`,
    ({ usage, quotas }) => update(element,
      heading(path),
      usage.error ? refusal({ message: usage.error }) : children(path, usage),
      make("h2", {}, "Quotas"),
      quotas.error ? refusal({ message: quotas.error }) : allQuotas(quotas)),
    (error) => update(element, heading(path), refusal(error)));
}

export function hide() {
  asking.stop();
}

const link = (path, text) => make("a", { href: path ? addressOf(path, {}, "space") : "#space" }, text);
const keys = (number) => (number === 1 ? "1 key" : `${count(number)} keys`);

function heading(path) {
  const above = path.slice(0, Math.max(0, path.lastIndexOf("/")));
  return make("div", { class: "heading" },
    make("h2", {}, "Space below ", keyText(`${path}/`)),
    path && may.readPath(above || "/") && link(above, "One level up"));
}

/** A name that ends with a slash stands for all keys below that child, and any other one for a key. */
function children(path, { keys: total, size_bytes: size, child_count: childCount, children: largest }) {
  if (!total) return make("p", {}, "There are no keys.");
  const row = ({ name, keys: own, size_bytes: ownSize }) => ({
    key: name,
    cells: [
      name.endsWith("/")
        ? link(`${path}/${name}`, keyText(name))
        : make("a", { href: addressOf(`${path}/${name}`) }, keyText(name)),
      count(own), bytes(ownSize), share(size ? ownSize / size : 0),
    ],
  });
  return [
    largest.length > 0 && table("Space", COLUMNS, largest.map(row)),
    make("p", { class: "quiet" },
      `${keys(total)} with ${bytes(size)} in all, without their history.`,
      childCount > largest.length && ` These are the ${count(largest.length)} largest of ${count(childCount)} names.`),
  ];
}

function allQuotas(quotas) {
  if (!quotas.length) {
    return [make("p", {}, "No path has a quota. This command sets one:"), command("assent quota set PATH --bytes 100MiB")];
  }
  const row = ({ path, size_bytes: size, max_bytes: mostBytes, keys: own, max_keys: mostKeys, is_counted: isCounted }) => {
    const used = (value, most, written) => {
      const text = `${isCounted ? written(value) : "being counted"}${most ? ` of ${written(most)}` : ""}`;
      return most && value >= NEARLY_FULL * most ? make("strong", {}, text) : text;
    };
    return { key: path, cells: [link(path, keyText(path)), used(size, mostBytes, bytes), used(own, mostKeys, count)] };
  };
  return table("Quotas", QUOTA_COLUMNS, quotas.map(row));
}
