// `node worker.mjs DIRECTORY ADDRESS NAME`: the program of worker.py, with the package for Node.js.

import { existsSync } from "node:fs";
import { basename } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "assentd";

const [directory, endpoints, name] = process.argv.slice(2);
const base = `/${basename(directory)}`;
const has = (file) => existsSync(`${directory}/${file}`);
// On Linux, this is the clock of Python's time.monotonic().
const now = () => Number(process.hrtime.bigint()) / 1e9;
const note = (kind, fields) => console.log(JSON.stringify({ kind, at: now(), ...fields }));

async function follow() {
  for await (const { version } of client.watchKey(`${base}/tick`)) note("event", { version });
}

async function tellState() {
  for await (const state of client.watchState()) note("state", { state });
}

async function write() {
  for (const key = `${base}/writes/${name}`; !has("stop"); await sleep(200)) {
    if (has("idle")) continue;
    const number = Math.floor(now() * 1000);
    note("write", { key, number, outcome: "outcome_unknown" });
    await client.put(key, `${number}`);
    note("write", { key, number, outcome: "ok" });
  }
}

async function work({ token, signal }) {
  for (; !signal.aborted; await sleep(200)) {
    note("work", { token });
    if (has("stop")) return;
  }
}

note("start");
const client = await connect({ endpoints, timeoutMs: 60_000 });
void follow();
void tellState();
const held = client.lock(`${base}/locks/${name}`, work).catch((error) => {
  if (error.code !== "lock_lost") throw error;
  note("lost");
});
await Promise.all([write(), held]);
await client.close();
