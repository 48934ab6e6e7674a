/* Draws what happened over time, strip by strip, on one axis of time.
 *
 * An axis is {began, ended, width}: Unix times, and the width of the drawing in pixels. */

import { clock } from "./format.js";
import { draw } from "./elements.js";

const GUTTER = 76; // left of the axis, for labels
const STRIP = 112; // the height of curves
const LANE = 24;
const MARGIN = 12; // right of the axis
const HEADROOM = 8;
const LABEL_WIDTH = 80; // what a label of the axis needs
const TICKS = [60, 300, 600, 900, 1800, 3600]; // seconds

const place = (axis, time) =>
  GUTTER + ((time - axis.began) / (axis.ended - axis.began)) * (axis.width - GUTTER - MARGIN);

/** The time at a pixel of the drawing, or null beside the axis. */
export function timeAt(axis, x) {
  const part = (x - GUTTER) / (axis.width - GUTTER - MARGIN);
  return part < 0 || part >= 1 ? null : axis.began + part * (axis.ended - axis.began);
}

function ticks({ began, ended, width }) {
  const most = Math.max(1, (width - GUTTER) / LABEL_WIDTH);
  const step = TICKS.find((each) => (ended - began) / each <= most) ?? TICKS.at(-1);
  const found = [];
  for (let time = Math.ceil(began / step) * step; time < ended; time += step) found.push(time);
  return found;
}

function strip(axis, height, label, pointed, ...content) {
  const upright = (time, kind) =>
    draw("line", { class: kind, x1: place(axis, time), x2: place(axis, time), y1: 0, y2: height });
  return draw("svg", { class: "strip", width: axis.width, height, role: "img", "aria-label": label },
    ticks(axis).map((time) => upright(time, "grid")),
    content,
    pointed === null ? null : upright(pointed, "pointer"));
}

/** The times below the strips. */
export function times(axis) {
  return draw("svg", { class: "strip", width: axis.width, height: 20, "aria-hidden": "true" },
    ticks(axis).map((time) => {
      const x = place(axis, time);
      const isLast = x > axis.width - LABEL_WIDTH / 4;
      return draw("text", { x: isLast ? axis.width - 4 : x, y: 14, "text-anchor": isLast ? "end" : "middle" },
        clock(time, { seconds: false }));
    }));
}

/** A scale has the values that get a line across, and a function from a value to its part of the height. */
export function linearScale(values) {
  const most = Math.max(10, ...values);
  const power = 10 ** Math.floor(Math.log10(most));
  const top = [1, 2, 5, 10].map((factor) => factor * power).find((each) => each >= most);
  return { marks: [0, top / 2, top], part: (value) => value / top };
}

/** Each line stands for ten times as much as the one below it. */
export function decadeScale(values) {
  const known = values.length ? values : [0.001];
  const low = Math.floor(Math.log10(Math.min(...known)));
  const high = Math.max(low + 1, Math.ceil(Math.log10(Math.max(...known))));
  const marks = Array.from({ length: high - low + 1 }, (_, power) => 10 ** (low + power));
  return { marks, part: (value) => (Math.log10(value) - low) / (high - low) };
}

/** `lines` are {kind, values}: a class for the colour, and a value or null for each step of the axis. */
export function curves(axis, label, lines, scale, written, pointed) {
  const { marks, part } = scale(lines.flatMap(({ values }) => values.filter((value) => value)));
  const height = (value) => Math.round((STRIP - (STRIP - HEADROOM) * part(value)) * 10) / 10;
  return strip(axis, STRIP + 1, label, pointed,
    marks.map((mark) => [
      draw("line", { class: "grid", x1: GUTTER, x2: axis.width - MARGIN, y1: height(mark), y2: height(mark) }),
      draw("text", { x: GUTTER - 8, y: Math.min(STRIP - 1, height(mark) + 4), "text-anchor": "end" }, written(mark)),
    ]),
    lines.map(({ kind, values }) => draw("path", { class: `curve ${kind}`, d: path(axis, values, height) })));
}

/** A line through the values, with a gap where there is none. */
function path(axis, values, height) {
  const step = (axis.ended - axis.began) / values.length;
  let isDrawn = false;
  return values
    .map((value, at) => {
      const wasDrawn = isDrawn;
      isDrawn = value !== null;
      if (!isDrawn) return "";
      const point = `${place(axis, axis.began + (at + 0.5) * step).toFixed(1)} ${height(value)}`;
      return wasDrawn ? `L${point}` : `M${point}h0`; // a lone value becomes a dot
    })
    .join("");
}

/** `lanes` are {name, bars}, and bars {kind, began, ended, text}: what lasted, and for how long. */
export function bars(axis, label, lanes, pointed) {
  return strip(axis, lanes.length * LANE, label, pointed,
    lanes.map(({ name, bars: own }, row) => [
      draw("text", { x: GUTTER - 8, y: row * LANE + 16, "text-anchor": "end" }, shortened(name, GUTTER - 8)),
      own
        .filter(({ began, ended }) => ended > axis.began && began < axis.ended)
        .map(({ kind, began, ended, text }, at, shown) => {
          const left = place(axis, Math.max(began, axis.began));
          const width = Math.max(2, place(axis, Math.min(ended, axis.ended)) - left - 1);
          const room = Math.min(width, place(axis, shown[at + 1]?.began ?? axis.ended) - left); // a later bar covers it
          return [
            draw("rect", { class: `bar ${kind}`, x: left, y: row * LANE + 3, width, height: LANE - 6, rx: 2 }),
            draw("text", { class: "in-bar", x: left + 6, y: row * LANE + 16 }, shortened(text, room - 12)),
          ];
        }),
    ]));
}

/** The text, or its beginning, or nothing: what fits. */
function shortened(text, width) {
  const most = Math.floor(width / 6.5);
  if (text.length <= most) return text;
  return most < 3 ? "" : `${text.slice(0, most - 1)}…`;
}
