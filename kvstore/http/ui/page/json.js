/* Lays out JSON, and changes nothing in it: a number keeps all of its digits, and an object all of its names. */

const TOKENS = /"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/g;
const MAX_LEVELS = 40; // that are indented

/** Returns an object or array with one item a line, or null if the text is neither. */
export function indented(text) {
  if (!/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  const tokens = text.match(TOKENS);
  const line = (level) => `\n${"  ".repeat(Math.min(level, MAX_LEVELS))}`;
  const parts = [];
  let level = 0;
  tokens.forEach((token, at) => {
    const isEnd = token === "}" || token === "]";
    if (isEnd) level -= 1;
    if (isEnd && !isBegin(tokens[at - 1])) parts.push(line(level));
    parts.push(token);
    if (isBegin(token)) level += 1;
    if (token === "," || (isBegin(token) && !["}", "]"].includes(tokens[at + 1]))) parts.push(line(level));
    if (token === ":") parts.push(" ");
  });
  return parts.join("");
}

function isBegin(token) {
  return token === "{" || token === "[";
}
