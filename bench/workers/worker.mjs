// As worker.py: `node ENDPOINTS CONCURRENCY MOST_MS` or `bullmq PORT CONCURRENCY MOST_MS`.
// `fill PORT JOBS BYTES` makes BullMQ's backlog.

import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "assentd";
import { Queue, Worker } from "bullmq";

const [side, address, first, second] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(address) };
const beganNs = [];

async function handle() {
  beganNs.push(process.hrtime.bigint());
  if (second !== "0") await sleep(Math.random() * Number(second));
}

async function start() {
  const concurrency = Number(first);
  if (side === "bullmq") return new Worker("jobs", handle, { connection, concurrency });
  const client = await connect({ endpoints: address, keys: "" });
  client.work("/jobs", handle, { concurrency });
  return client;
}

if (side === "fill") {
  const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: true } });
  const job = { name: "job", data: "x".repeat(Number(second)) };
  for (let left = Number(first); left > 0; left -= 100) await queue.addBulk(Array(Math.min(left, 100)).fill(job));
  await queue.close();
} else {
  console.log("ready");
  await once(process.stdin, "data");
  const ended = once(process.stdin, "end");
  const running = await start();
  await ended;
  await running.close();
  console.log(beganNs.join(" "));
}
