// `worker.mjs QUEUE` does in Node.js what worker.py does.

import { connect } from "assentd";

class Planned extends Error {}

// Node.js runs with --no-warnings, so that only the unplanned ones are printed.
process.on("warning", (warning) => {
  if (!warning.detail?.startsWith("Planned")) console.error(warning);
});

const client = await connect();

async function handle(job) {
  const { number, failures, isLimited, needsSlot, ttl } = JSON.parse(job.value);
  console.log(`${number} ${job.attempt}`);
  if (job.attempt <= failures) throw new Planned();
  if (isLimited) {
    const { isAllowed } = await client.rateLimit("/app/limit", 1000, 1000, { waitMs: 60_000 });
    if (!isAllowed) throw new Error("the rate limit has given no turn");
  }
  const finish = async () => {
    if (ttl) await job.done({ then: [{ op: "put", key: `/app/results/${number}`, value: "sent", ttlSeconds: ttl }] });
  };
  await (needsSlot ? client.lock("/app/slots", finish, { size: 4 }) : finish());
}

const worker = client.work(process.argv[2], handle, { concurrency: 64, maxAttempts: 5, maxMs: 300_000 });
process.on("SIGTERM", () => worker.stop());
console.log("ready");
await worker.wait();
await client.close();
