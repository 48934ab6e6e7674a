// The load of node_client.py: `rates ENDPOINTS ROUNDS ETCD`, `memory ENDPOINTS CALLS`,
// `locks ENDPOINTS ROUNDS PIDS` or `recipes ENDPOINTS ROUNDS PIDS`. Prints a table.

import { readdirSync, readFileSync } from "node:fs";
import { connect } from "assentd";

const [what, endpoints, count, last] = process.argv.slice(2);
const client = await connect({ endpoints, keys: "" });
const value = "v".repeat(256);
const row = (...cells) => console.log(`| ${cells.join(" | ")} |`);
const median = (numbers) => numbers.toSorted((a, b) => a - b)[numbers.length >> 1];

/** Returns the calls a second. */
async function burst(call, callers, goesOn = (_, elapsedMs) => elapsedMs < 1000) {
  const began = performance.now();
  let calls = 0;
  const loop = async (_, caller) => {
    while (goesOn(calls, performance.now() - began)) await call(`/bench/${caller}`, calls++);
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return (1000 * calls) / (performance.now() - began);
}

async function rates(rounds) {
  const { Etcd3 } = await import("etcd3");
  const etcd = new Etcd3({ hosts: last });
  const sides = {
    put: [(key) => client.put(key, value), (key) => etcd.put(key).value(value).exec()],
    get: [(key) => client.get(key), (key) => etcd.get(key).string()],
  };
  console.log("| call | callers | `assentd`, a second | `etcd3` | ratio | target |\n|---|---|---|---|---|---|");
  for (const [op, callers, target] of [["put", 64, 2], ["get", 64, 3], ["put", 1, 1], ["get", 1, 1]]) {
    const found = [[], []];
    for (let round = 0; round <= rounds; round++) {
      for (const [side, call] of sides[op].entries()) found[side].push(await burst(call, callers));
    }
    const [ours, theirs] = found.map((each) => median(each.slice(1))); // the first round warms up
    row(op, callers, ours.toFixed(0), theirs.toFixed(0), (ours / theirs).toFixed(2), target);
  }
  etcd.close();
}

async function memory(calls) {
  const { signal } = new AbortController();
  const call = (key, number) => (number % 10 ? client.get(key, { signal }) : client.put(key, value, { signal }));
  console.log("\n| calls | heap, MiB | resident, MiB |\n|---|---|---|");
  for (let tenth = 1; tenth <= 10; tenth++) {
    await burst(call, 64, (made) => made < calls / 10);
    globalThis.gc();
    const { heapUsed, rss } = process.memoryUsage();
    if ([1, 5, 10].includes(tenth)) row((tenth * calls) / 10, (heapUsed / 2 ** 20).toFixed(1), (rss / 2 ** 20).toFixed(0));
  }
}

/** Returns the processor time of all nodes. */
function nodesMicroseconds() {
  const threads = last.split(",").flatMap((pid) => readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`));
  return threads.reduce((sum, path) => sum + Number.parseInt(readFileSync(`${path}/schedstat`, "utf8"), 10) / 1000, 0);
}

/** Returns the nodes' time for a hand-over. Each holder joins again, so the line keeps its length. */
async function handOver(contenders, ttlSeconds) {
  const [first, measured] = [100, 1000];
  const marks = [];
  let holds = 0;
  const work = () => {
    if (++holds === first || holds === first + measured) marks.push(nodesMicroseconds());
  };
  const contend = async () => {
    while (marks.length < 2) await client.lock("/bench/lock", work, { ttlSeconds });
  };
  let all;
  const fill = async () => {
    all = Promise.all(Array.from({ length: contenders }, contend));
    for (let keys = 0; keys <= contenders; ) {
      await new Promise((resolve) => setTimeout(resolve, 200));
      keys = 0;
      for await (const _ of client.list("/bench/lock/")) keys++;
    }
  };
  await client.lock("/bench/lock", fill, { ttlSeconds });
  await all;
  return (marks[1] - marks[0]) / measured;
}

async function locks(rounds) {
  console.log("| TTL, s | 64 contenders, µs | 1000 contenders, µs | ratio | target |\n|---|---|---|---|---|");
  for (const ttlSeconds of [600, 10]) {
    const found = [];
    while (found.length < rounds) found.push([await handOver(64, ttlSeconds), await handOver(1000, ttlSeconds)]);
    const costs = [0, 1].map((side) => median(found.map((pair) => pair[side])).toFixed(0));
    row(ttlSeconds, ...costs, median(found.map(([few, many]) => many / few)).toFixed(2), 1.3);
  }
}

/** All callers share one name. A job is put, taken and done. */
async function recipes(rounds) {
  const calls = {
    counter: () => client.add("/bench/counter"),
    "rate limit": () => client.rateLimit("/bench/limit", 1e6, 1000),
    "put with a TTL": () => client.put("/bench/expiring", value, { ttlSeconds: 60 }),
    queue: () => client.enqueue("/bench/queue", value).then(() => client.take("/bench/queue", () => {})),
    "semaphore of 4": () => client.lock("/bench/slots", () => {}, { size: 4 }),
  };
  console.log("| recipe | callers | a second | the nodes' µs |\n|---|---|---|---|");
  for (const [name, call] of Object.entries(calls)) {
    for (const callers of [1, 16]) {
      const found = [];
      for (let round = 0; round <= rounds; round++) {
        let [made, before] = [0, nodesMicroseconds()];
        const rate = await burst(() => call().then(() => made++), callers);
        found.push([rate, (nodesMicroseconds() - before) / made]);
      }
      row(name, callers, ...[0, 1].map((place) => median(found.slice(1).map((each) => each[place])).toFixed(0)));
    }
  }
}

await { rates, memory, locks, recipes }[what](Number(count));
await client.close();
