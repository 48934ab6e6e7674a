// `node worker.mjs DIRECTORY ROLE`: the roles of worker.py, with the module for Node.js.

import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { ensure, follow, lock, NODES, request } from "./plain_zeromq.mjs";

const [directory, role] = process.argv.slice(2);
const note = (kind, fields) => console.log(JSON.stringify({ kind, ...fields }));
const outcome = (call) => call.then(() => "ok", (failure) => failure.error ?? Promise.reject(failure));

async function repeat(turn) {
  for (let number = 1; !existsSync(`${directory}/stop`); await sleep(200)) await turn(number++);
}

function writeKey(key, call) {
  return repeat(async (number) => {
    note("write", { key, number, outcome: await outcome(call(key, `${number}`.padEnd(400))), node: NODES[0] });
  });
}

async function increment(key) {
  const old = await request("get", { key });
  await request("put", { key, value: `${Number(old.value) + 1}`, if_mod_revision: old.mod_revision });
}

async function putFenced(key, token) {
  const fields = { key: "/app/fenced", value: `${token}`, if_key: key, if_mod_revision: token };
  note("fenced", { outcome: await outcome(request("put", fields)) });
  await sleep(200);
}

async function work(key, token) {
  // On Linux, this is the clock of Python's time.monotonic().
  const tick = () => note("work", { token, at: Number(process.hrtime.bigint()) / 1e9 });
  const ticks = setInterval(tick, 100);
  tick();
  for (let n = 0; n < 5; n++) await putFenced(key, token);
  while (existsSync(`${directory}/stay-js`)) {
    note("stay", { token });
    await putFenced(key, token);
  }
  clearInterval(ticks);
  return [key, token];
}

if (role === "write") {
  await Promise.all([
    writeKey("/app/js/put", (key, value) => request("put", { key, value })),
    writeKey("/app/js/ensure", ensure),
  ]);
} else if (role === "count") {
  await repeat(async () => note("increment", { outcome: await outcome(increment("/app/counter")) }));
} else if (role === "hold") {
  while (true) await putFenced(...(await lock("/app/lock", work))); // too late, on purpose
} else {
  for await (const { type, key, value, items, revision } of follow("/app/")) {
    if (type !== "list") note(type, { key, value: value.trim() });
    else note(type, { revision, items: Object.fromEntries(items.map((each) => [each.key, each.value.trim()])) });
  }
}
