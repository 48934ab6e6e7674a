/* Numbers, sizes and times as people read them. */

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const TIME_UNITS = [[86_400, "d"], [3600, "h"], [60, "min"], [1, "s"]];

/** 1234 → "1 234" */
export function count(number) {
  return Math.round(number).toString().replace(/\B(?=(\d{3})+$)/g, "\u202f");
}

/** 1536 → "1.5 KiB" */
export function bytes(size) {
  let power = 0;
  while (size >= 1024 && power < UNITS.length - 1) {
    size /= 1024;
    power += 1;
  }
  return `${size.toFixed(power > 0 && size < 10 ? 1 : 0)}\u00a0${UNITS[power]}`;
}

/** 0.0123 → "12 ms": a latency, in two digits */
export function latency(seconds) {
  const [value, unit] = seconds < 0.9995 ? [seconds * 1000, "ms"] : [seconds, "s"];
  return `${Number(value.toPrecision(2))}\u00a0${unit}`;
}

/** 0.0123 → "1.2 %" */
export function share(part) {
  return `${Number((part * 100).toPrecision(2))}\u00a0%`;
}

/** 7080 → "1 h 58 min": how long something lasts, in its two largest units */
export function duration(seconds) {
  const at = TIME_UNITS.findIndex(([size]) => seconds >= size);
  if (at < 0) return "under 1\u00a0s";
  const [[size, unit], [smaller, smallerUnit] = [1, ""]] = TIME_UNITS.slice(at);
  const rest = Math.floor((seconds % size) / smaller);
  return `${Math.floor(seconds / size)}\u00a0${unit}${rest ? ` ${rest}\u00a0${smallerUnit}` : ""}`;
}

/** What nobody knows is a dash. */
export function known(value, written) {
  return value === null || value === undefined ? "–" : written(value);
}

/** 1 → "1 key" */
export function keyCount(number) {
  return number === 1 ? "1 key" : `${count(number)} keys`;
}

/** The time of day of a Unix time, in the reader's time zone: "14:02:11" */
export function clock(unixTime, { seconds = true } = {}) {
  const at = new Date(unixTime * 1000);
  const parts = [at.getHours(), at.getMinutes(), ...(seconds ? [at.getSeconds()] : [])];
  return parts.map((part) => String(part).padStart(2, "0")).join(":");
}

/** The same with its date, unless that is today: "2030-01-31 14:02:11" */
export function dated(unixTime, { always = false } = {}) {
  const at = new Date(unixTime * 1000);
  if (!always && at.toDateString() === new Date().toDateString()) return clock(unixTime);
  const parts = [at.getFullYear(), at.getMonth() + 1, at.getDate()];
  return `${parts.map((part) => String(part).padStart(2, "0")).join("-")} ${clock(unixTime)}`;
}
