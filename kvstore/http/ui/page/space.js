/* The part "Space": keys and bytes below each child of a path, and the quotas. #space/app shows the path /app. */

import { command, make, table } from "./elements.js";
import { bytes, count, keyCount, share } from "./format.js";
import { isComplete, nothing } from "./notices.js";
import { part, pathLinks } from "./part.js";
import { may } from "./session.js";
import { addressOf, keyText, query } from "./text.js";

const PERIOD_MS = 10_000; // a node looks at every key below the path for an answer
const NEARLY_FULL = 0.8;
const COLUMNS = [["Name", "keys"], ["Keys", "number"], ["Size", "number"], ["Share of the size", "number"]];
const QUOTA_COLUMNS = [["Path", "keys"], ["Size", "number"], ["Keys", "number"]];

export const { show, hide } = part(({ key }) => {
  const path = key.replace(/\/$/, "");
  return {
    periodMs: PERIOD_MS,
    path: () => `api/space${query({ path })}`,
    head: () => [heading(path), pathLinks("space", path)],
    view: (answer) => [answer.usage && children(path, answer), make("h2", {}, "Quotas"), allQuotas(answer)],
  };
});

const link = (path, text) => make("a", { href: path ? addressOf(path, {}, "space") : "#space" }, text);

function heading(path) {
  const above = path.slice(0, Math.max(0, path.lastIndexOf("/")));
  return make("div", { class: "heading" },
    make("h2", {}, "Space below ", keyText(`${path}/`)),
    path && may.readPath(above || "/") && link(above, "One level up"));
}

/** A name that ends with a slash stands for all keys below that child, and any other one for a key. */
function children(path, answer) {
  const { keys: total, size_bytes: size, children: largest } = answer.usage;
  if (!total) return nothing(answer, "usage", "There are no keys.");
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
    make("p", { class: "quiet" }, `${keyCount(total)} with ${bytes(size)} in all, without their history.`),
  ];
}

function allQuotas(answer) {
  const { quotas } = answer;
  if (!quotas.length) {
    return [
      nothing(answer, "quotas", "No path has a quota. This command sets one:"),
      isComplete(answer, "quotas") && command("assent quota set PATH --bytes 100MiB"),
    ];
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
