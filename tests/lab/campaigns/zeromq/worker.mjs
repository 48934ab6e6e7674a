// `node worker.mjs DIRECTORY ROLE ENDPOINTS`: the roles of worker.py, with the package for Node.js.

import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { AssentError, connect } from "assentd";

const [directory, role, endpoints] = process.argv.slice(2);
const client = await connect({ endpoints });
const note = (kind, fields) => console.log(JSON.stringify({ kind, ...fields }));

async function outcome(call) {
  try {
    await call;
    return "ok";
  } catch (error) {
    if (!(error instanceof AssentError)) throw error;
    return error.mayHaveApplied ? "outcome_unknown" : error.code;
  }
}

async function repeat(turn) {
  for (let number = 1; !existsSync(`${directory}/stop`); await sleep(200)) await turn(number++);
}

function writeKey(key, call) {
  return repeat(async (number) => {
    // Asked beside the write, so that a cut always finds a write to leave in doubt.
    const status = client.status({ timeoutMs: Infinity });
    const result = await outcome(call(key, `${number}`.padEnd(400)));
    const { node, members } = await status;
    note("write", { key, number, outcome: result, node: members.find(({ name }) => name === node).endpoint });
  });
}

async function increment(key) {
  const old = await client.get(key);
  await client.put(key, `${Number(old?.value ?? 0) + 1}`, { when: { key, modRevision: old?.modRevision ?? 0 } });
}

async function putFenced({ token, fence }, signal) {
  note("fenced", { outcome: await outcome(client.put("/app/fenced", `${token}`, { when: fence, signal })) });
  await sleep(200, null, { signal });
}

async function work(lock) {
  const { token, signal } = lock;
  // On Linux, this is the clock of Python's time.monotonic().
  const tick = () => note("work", { token, at: Number(process.hrtime.bigint()) / 1e9 });
  const ticks = setInterval(tick, 100);
  try {
    tick();
    for (let n = 0; n < 5; n++) await putFenced(lock, signal);
    while (existsSync(`${directory}/stay-js`)) {
      note("stay", { token });
      await putFenced(lock, signal);
    }
    return lock;
  } finally {
    clearInterval(ticks);
  }
}

if (role === "write") {
  await Promise.all([
    writeKey("/app/js/put", (key, value) => client.put(key, value)),
    writeKey("/app/js/txn", (key, value) =>
      client.txn({ when: { key: "/absent", version: 0 }, then: [{ op: "put", key, value }] }),
    ),
  ]);
} else if (role === "count") {
  await repeat(async () => note("increment", { outcome: await outcome(increment("/app/counter")) }));
} else if (role === "hold") {
  // The last put is too late, on purpose.
  while (true) note("lock", { outcome: await outcome(client.lock("/app/lock", work).then(putFenced)) });
} else {
  for await (const { type, key, value, records, revision } of client.follow("/app/")) {
    if (type !== "snapshot") note(type, { key, value: value.trim() });
    else note("list", { revision, items: Object.fromEntries(records.map((each) => [each.key, each.value.trim()])) });
  }
}
await client.close();
