/* Compares two texts line by line. */

const MAX_CHANGES = 1000; // with more changed lines, the shortest way to tell them takes too long to find

/** Returns [mark, line] for each line: "-" only the first text has it, "+" only the second, " " both. */
export function difference(first, second) {
  const before = first.split("\n");
  const after = second.split("\n");
  let start = 0;
  while (start < before.length && start < after.length && before[start] === after[start]) start += 1;
  let end = 0;
  const most = Math.min(before.length, after.length) - start;
  while (end < most && before[before.length - 1 - end] === after[after.length - 1 - end]) end += 1;
  const both = (lines) => lines.map((line) => [" ", line]);
  return [
    ...both(before.slice(0, start)),
    ...changes(before.slice(start, before.length - end), after.slice(start, after.length - end)),
    ...both(before.slice(before.length - end)),
  ];
}

/** The fewest changes that lead from one list of lines to the other: E. Myers, "An O(ND) Difference Algorithm".
 *
 * On diagonal d, d more lines of `before` than of `after` have been passed. furthest[d + middle] is how many of
 * `before` can be passed there with as many changes as were tried so far. */
function changes(before, after) {
  const middle = MAX_CHANGES + 1;
  const furthest = new Int32Array(2 * middle + 1);
  const steps = []; // what `furthest` was before each further change
  const isDown = (known, count, d) => d === -count || (d !== count && known(d - 1) < known(d + 1));
  for (let count = 0; count <= MAX_CHANGES; count += 1) {
    steps.push(furthest.slice(middle - count - 1, middle + count + 2));
    for (let d = -count; d <= count; d += 2) {
      const known = (other) => furthest[middle + other];
      let x = isDown(known, count, d) ? known(d + 1) : known(d - 1) + 1;
      while (x < before.length && x - d < after.length && before[x] === after[x - d]) x += 1;
      furthest[middle + d] = x;
      if (x >= before.length && x - d >= after.length) return trace(steps, isDown, before, after);
    }
  }
  return [...before.map((line) => ["-", line]), ...after.map((line) => ["+", line])];
}

function trace(steps, isDown, before, after) {
  const found = [];
  let x = before.length;
  let y = after.length;
  for (let count = steps.length - 1; count >= 0; count -= 1) {
    const known = (other) => steps[count][count + 1 + other];
    const from = isDown(known, count, x - y) ? x - y + 1 : x - y - 1;
    const startX = count ? known(from) : 0;
    const startY = count ? startX - from : 0;
    while (x > startX && y > startY) {
      x -= 1;
      y -= 1;
      found.push([" ", before[x]]);
    }
    if (x > startX) {
      x -= 1;
      found.push(["-", before[x]]);
    } else if (y > startY) {
      y -= 1;
      found.push(["+", after[y]]);
    }
  }
  return found.reverse();
}
