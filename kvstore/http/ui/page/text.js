/* Users' keys and values, which may contain anything, and the addresses of keys.
 *
 * The server sends a byte that is no UTF-8 as a lone surrogate, so a text has all of what is stored. */

import { make } from "./elements.js";

const BYTES = /[\u{dc80}-\u{dcff}]/gu; // the lone surrogates
// What has the shape of a character of UTF-8, or else one byte that is no ASCII.
const SEQUENCES = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g;
const MAX_ESCAPES = 1000; // with more of them, a value is shown as bytes
// Control characters, marks for the direction of writing, and spaces that look like others or like none.
const UNSEEN_IN_NAMES = /\p{C}|\p{Zl}|\p{Zp}|(?! )\p{Zs}|^ | $/gu;
// Some languages need joiners, and other spaces do no harm in a value.
const UNSEEN_IN_VALUES = /(?![\n\t\u200c\u200d])\p{C}/gu;

/** Returns children for make(): the text, with a name for each character that nobody could see. */
function visible(text, unseen) {
  const parts = [];
  let end = 0;
  for (const { 0: character, index } of text.matchAll(unseen)) {
    parts.push(text.slice(end, index), make("span", { class: "escape" }, escaped(character)));
    end = index + character.length;
  }
  return [...parts, text.slice(end)].filter(Boolean);
}

function escaped(character) {
  const code = character.codePointAt(0);
  if (code >= 0xdc80 && code <= 0xdcff) return `\\x${(code - 0xdc00).toString(16)}`;
  return code < 0x100 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u{${code.toString(16)}}`;
}

/** One name of a path. Its direction of writing does not change what stands around it. */
export function nameText(name) {
  return make("bdi", {}, name ? visible(name, UNSEEN_IN_NAMES) : make("span", { class: "quiet" }, "(no name)"));
}

/** The name of a user, or a dash if there is none or it is unknown. */
export function userText(user) {
  return user ? nameText(user) : "–";
}

/** A whole key, which may break after each slash. */
export function keyText(key) {
  const names = key.split("/").map((name) => name && nameText(name));
  return make("span", { class: "path" }, names.flatMap((name, at) => (at ? ["/", make("wbr"), name] : [name])));
}

export function valueText(value) {
  return visible(value, UNSEEN_IN_VALUES);
}

/** Tells whether a value can be read as text: few of its characters need an escape, apart from line ends and a
 * byte order mark. */
export function isText(value) {
  const unseen = value.replace(/^\ufeff|\r/g, "").match(UNSEEN_IN_VALUES)?.length ?? 0;
  return unseen <= MAX_ESCAPES && unseen * 10 <= value.length;
}

/** Returns the bytes that a text stands for. */
export function bytesOf(text) {
  const bytes = new Uint8Array(text.length * 3);
  const encoder = new TextEncoder();
  let length = 0;
  let end = 0;
  for (const { 0: byte, index } of text.matchAll(BYTES)) {
    length += encoder.encodeInto(text.slice(end, index), bytes.subarray(length)).written;
    bytes[length++] = byte.charCodeAt(0) - 0xdc00;
    end = index + 1;
  }
  length += encoder.encodeInto(text.slice(end), bytes.subarray(length)).written;
  return bytes.subarray(0, length);
}

/** Undoes bytesOf(). The result is the text that the server sends for these bytes. */
export function textOf(bytes) {
  const letters = Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
  const single = (letter) => String.fromCharCode(0xdc00 + letter.charCodeAt(0));
  const percents = (run) => run.replace(/./gs, (letter) => `%${letter.charCodeAt(0).toString(16)}`);
  return letters.replace(SEQUENCES, (run) => (run.length > 1 && characters(percents(run))) || run.replace(/./gs, single));
}

/** Percent-encodes a text for an address, all but its slashes. */
export function encode(text) {
  const part = /[\u{dc80}-\u{dcff}]|[^\u{dc80}-\u{dcff}]+/gu;
  return text
    .replace(part, (found) =>
      found.match(BYTES) ? `%${(found.charCodeAt(0) - 0xdc00).toString(16)}` : encodeURIComponent(found))
    .replaceAll("%2F", "/");
}

/** Undoes encode(). */
export function decode(text) {
  return text.replace(/(?:%[0-9a-f]{2})+/gi, (run) => {
    let found = "";
    for (let rest = run; rest; ) {
      // All of the rest, if it is UTF-8, or else its first character, of 1 to 4 bytes.
      const length = [rest.length, 3, 6, 9, 12].find((each) => characters(rest.slice(0, each)) !== null);
      found += length
        ? characters(rest.slice(0, length))
        : String.fromCharCode(0xdc00 + parseInt(rest.slice(1, 3), 16));
      rest = rest.slice(length ?? 3);
    }
    return found;
  });
}

function characters(encoded) {
  try {
    return decodeURIComponent(encoded);
  } catch {
    return null;
  }
}

/** {key: "/a", revision: ""} → "?key=/a" */
export function query(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value);
  return given.length ? `?${given.map(([name, value]) => `${name}=${encode(String(value))}`).join("&")}` : "";
}

/** The address of a key on this page: #keys/app/config, or #keys/=name for one that does not begin with a slash. */
export function addressOf(key, parameters = {}, part = "keys") {
  const path = key.startsWith("/") && key !== "/" ? encode(key.slice(1)) : `=${encode(key)}`;
  return `#${part}/${path}${query(parameters)}`;
}

/** The address of all keys that begin with this. */
export function searchAddress(prefix, at = "") {
  return `#keys/${query({ prefix, at })}`;
}

/** Undoes addressOf(), from what follows the name of the part. The key is empty if the address has none. */
export function parseAddress(argument) {
  const [, path, asked = ""] = /^([^?]*)(?:\?(.*))?$/s.exec(argument);
  const pairs = asked.split("&").map((pair) => /^([^=]*)=?(.*)$/s.exec(pair).slice(1));
  const parameters = Object.fromEntries(pairs.filter(([name]) => name).map(([name, value]) => [name, decode(value)]));
  if (!path) return { key: "", parameters };
  return { key: path.startsWith("=") ? decode(path.slice(1)) : `/${decode(path)}`, parameters };
}
