// Counts with the package for Node.js.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "assentd";

const client = await connect({ timeoutMs: 60_000 });

async function addOne({ fence }) {
  const found = await client.get("/count");
  await client.put("/count", String(Number(found?.value ?? 0) + 1), { when: fence });
}

const count = (times) => Promise.all(Array.from({ length: times }, () => client.lock("/lock", addOne)));

async function waitFor(key) {
  while (!(await client.get(key))) await sleep(10);
}

async function watch(afterRevision) {
  let last = 0;
  for await (const { value } of client.watchKey("/count", { afterRevision })) {
    assert.equal(Number(value), ++last);
    if (last === 30) return;
  }
  assert.fail(`the watch ended at ${last}`);
}

assert.equal(process.platform, "win32");
const watched = watch((await client.put("/begun", "")).revision);
await count(15);
console.log("halfway");
await waitFor("/go");
await count(9);
await waitFor("/killed");
await count(6);
await watched;
await client.close();
console.log("has seen all");
