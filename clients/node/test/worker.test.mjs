// The worker, and the end of a job together with writes.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { all, block, clientOf, range, refusal, scriptedNode, startCluster, startProxy, until } from "./helpers.mjs";

const cluster = await startCluster(after);
const LONG = { ttlSeconds: 600 };
const keysOf = async (client, prefix) => (await all(client.list(prefix, { bytes: true }))).map(({ key }) => key);
const attemptOf = (client, name) => client.take(name, ({ attempt }) => attempt, { timeoutMs: 90_000 });
const fill = (client, name, count) => Promise.all(range(count).map((n) => client.enqueue(name, `${n}`)));
const isEmpty = async (client, name) => !(await keysOf(client, `${name}/jobs`)).length;
const never = () => new Promise(() => {});

const warnings = [];
process.removeAllListeners("warning").on("warning", ({ message, detail }) => warnings.push(`${message}: ${detail}`));
const warned = (pattern) => until(() => warnings.some((each) => pattern.test(each)));

/** Returns a client, and the requests that the node has answered for it. */
async function observed(t) {
  const asked = [];
  const client = await clientOf(t, await startProxy(t, cluster, (request) => asked.push(request)));
  return { client, got: (op) => asked.filter((each) => each.op === op) };
}

test("a worker does each job once, in batches and with one lease, and leaves nothing", async (t) => {
  const [{ client, got }, done] = [await observed(t), []];
  await fill(client, "/all", 300);
  {
    await using _ = client.work("/all", ({ value }) => done.push(Number(value)), { ...LONG, concurrency: 100 });
    await until(() => done.length === 300);
  }
  assert.deepEqual([done, await keysOf(client, "/all/")], [range(300), []]);
  assert.deepEqual([got("grant_lease").length, got("changes").length], [1, 0]);
  assert(got("work").length < 10);
});

test("a worker holds no more jobs than it has slots, and a slow job delays no other", async (t) => {
  const client = await clientOf(t, cluster);
  const gates = [];
  await fill(client, "/slots", 10);
  const worker = client.work("/slots", () => new Promise((open) => gates.push(open)), { concurrency: 3 });
  for (const done of range(8)) {
    await until(() => gates.length === 3 + done);
    const keys = await keysOf(client, "/slots/jobs/");
    assert.deepEqual([keys.filter((key) => key.endsWith("/claim")).length, keys.length], [3, 13 - done]);
    gates.at(-1)();
  }
  for (const open of gates) open();
  await worker.stop();
  assert.deepEqual(await keysOf(client, "/slots/"), []);
});

test("an idle worker only reads, and wakes for a new or due job", async (t) => {
  const [{ client, got }, done] = [await observed(t), []];
  const worker = client.work("/idle", ({ value }) => done.push(value), { concurrency: 4 });
  await until(async () => (await keysOf(client, "/idle/takers/")).length && got("keep_alive").length);
  assert.equal(got("work").length, 1);
  await client.enqueue("/idle", "due", { delayMs: 300 });
  await client.enqueue("/idle", "new");
  await until(() => done.length === 2);
  await worker.stop();
  assert.deepEqual(await keysOf(client, "/idle/"), []);
});

test("a failed job is reported, waits, and dies, while the worker goes on", async (t) => {
  const client = await clientOf(t, cluster);
  await fill(client, "/fails", 2);
  await client.enqueue("/fails", Uint8Array.of(255));
  const handle = ({ value }) => value === "0" && Promise.reject(new RangeError("no"));
  await using _ = client.work("/fails", handle, { maxAttempts: 2, retryMs: 20 });
  const deathOf = () => client.take("/fails/dead", (job) => `${job.failedAttempts} ${job.lastError}`, { bytes: true });
  assert.match([await deathOf(), await deathOf()].sort().join(), /^2 AssentError: .* not UTF-8.*,2 RangeError: no$/);
  await warned(/of '\/fails' has failed: RangeError: no/);
  assert(await isEmpty(client, "/fails"));
});

test("a job that hangs fails at its limit, and blocks no other", async (t) => {
  const client = await clientOf(t, cluster);
  const signals = [];
  await fill(client, "/hangs", 2);
  const handle = ({ signal }) => signals.push(signal) === 1 && never();
  await using _ = client.work("/hangs", handle, { maxMs: 50, maxAttempts: 1 });
  assert.equal(await client.take("/hangs/dead", ({ lastError }) => lastError), "ended at its limit of 50 ms");
  assert.equal(signals[0].reason.code, "job_lost");
  await until(() => isEmpty(client, "/hangs"));
});

test("stop leaves the line, lets a job finish, and at its timeout gives the others back", async (t) => {
  const client = await clientOf(t, cluster);
  const [jobs, gate] = [[], Promise.withResolvers()];
  await fill(client, "/stop", 2);
  const handle = (job) => (jobs.push(job) === 1 ? gate.promise : never());
  const worker = client.work("/stop", handle, { ...LONG, concurrency: 3, maxAttempts: 1 });
  await until(async () => (await keysOf(client, "/stop/takers/")).length);
  const stopped = worker.stop({ timeoutMs: Infinity });
  await until(async () => !(await keysOf(client, "/stop/takers/")).length);
  await client.enqueue("/stop", "late");
  gate.resolve();
  await until(async () => (await keysOf(client, "/stop/jobs/")).length === 3);
  assert(!jobs[1].signal.aborted);
  await Promise.all([worker.stop({ timeoutMs: 0 }), stopped, worker.wait()]);
  assert.deepEqual([jobs.length, jobs[1].signal.reason.code], [2, "aborted"]);
  assert.deepEqual([await attemptOf(client, "/stop"), await attemptOf(client, "/stop")], [1, 1]);
});

test("a handler that stops its worker does not wait for itself", async (t) => {
  const client = await clientOf(t, cluster);
  await fill(client, "/last", 2);
  const worker = client.work("/last", () => worker.stop({ timeoutMs: 1000 }), LONG);
  await worker.wait();
  assert.equal((await keysOf(client, "/last/jobs/")).length, 1);
});

test("jobs that have not begun when the worker stops keep their attempts", async (t) => {
  const client = await clientOf(t, cluster);
  await fill(client, "/unbegun", 2);
  const worker = client.work("/unbegun", () => void worker.stop(), { ...LONG, concurrency: 2 });
  await worker.wait();
  assert.deepEqual(await client.take("/unbegun", ({ value, attempt }) => [value, attempt]), ["1", 1]);
});

test("close records the jobs that finish, and gives the others back", async (t) => {
  const [client, observer] = [await clientOf(t, cluster), await clientOf(t, cluster)];
  await fill(client, "/close", 2);
  const handle = ({ value, signal }) =>
    value === "0" ? client.get("/k") : client.close() && until(() => signal.aborted);
  await client.work("/close", handle, { ...LONG, concurrency: 2 }).wait();
  await client.close();
  assert.throws(() => client.work("/close", handle), { code: "closed" });
  assert.deepEqual(await observer.take("/close", ({ value, attempt }) => [value, attempt]), ["1", 1]);
  assert(await isEmpty(observer, "/close"));
});

test("the claims of a lost answer are given back without an attempt", async (t) => {
  let works = 0;
  const isLost = ({ op }) => op === "work" && ++works === 1;
  const proxy = await startProxy(t, cluster, (request) => !isLost(request), refusal("sequence_forgotten"));
  const [client, attempts] = [await clientOf(t, proxy), []];
  await fill(client, "/lossy", 3);
  await using _ = client.work("/lossy", ({ attempt }) => attempts.push(attempt), { ...LONG, concurrency: 3 });
  await until(() => isEmpty(client, "/lossy"));
  assert.deepEqual([attempts, proxy.dropped], [[1, 1, 1], 1]);
});

for (const [how, lose] of Object.entries({
  "its claim is deleted": (client, { fence }) => client.delete(fence.key),
  "its lease is revoked": async (client, { fence }) =>
    cluster.run("assent", "lease", "revoke", (await client.get(fence.key)).lease),
})) {
  test(`a long job gets a signal when ${how}, and is buried after its last attempt`, async (t) => {
    const [client, name, seen] = [await clientOf(t, cluster), `/${how}`, []];
    await fill(client, name, 2);
    const handle = async (job) => {
      if (job.value === "0") await lose(client, job).then(() => until(() => job.signal.aborted));
      seen.push(job.signal.reason?.code);
    };
    await using _ = client.work(name, handle, { ...LONG, maxAttempts: 1 });
    assert.match(await client.take(`${name}/dead`, ({ lastError }) => lastError), /its last worker died/);
    await warned(new RegExp(`${how}' is dead`));
    await until(() => isEmpty(client, name));
    assert.deepEqual(seen, ["job_lost", undefined]);
  });
}

test("a running job that an answer no longer names is lost, and the others are not", async (t) => {
  const client = await clientOf(t, await startProxy(t, cluster, ({ op }) => op !== "changes"));
  const jobs = [];
  await fill(client, "/unnamed", 2);
  const worker = client.work("/unnamed", (job) => jobs.push(job) && never(), { ...LONG, concurrency: 3 });
  await until(() => jobs.length === 2);
  await client.delete(jobs[0].fence.key);
  await until(() => jobs.length === 3);
  assert.deepEqual([jobs.map(({ signal }) => signal.aborted), jobs[2].id], [[true, false, false], jobs[0].id]);
  await assert.rejects(jobs[0].done(), { code: "job_lost" });
  await worker.stop({ timeoutMs: 0 });
});

test("after its lease has run out, a worker goes on with another", async (t) => {
  const [client, seen] = [await clientOf(t, cluster), []];
  await client.enqueue("/blocked", "");
  const handle = ({ signal }) => {
    if (!seen.length) block(2100);
    seen.push(signal.aborted);
  };
  await using _ = client.work("/blocked", handle, { ttlSeconds: 2 });
  await until(() => isEmpty(client, "/blocked"));
  assert.deepEqual(seen, [true, false]);
});

test("a worker outlasts an outage that is longer than its lease, and loses no finished job", async (t) => {
  let isDown = false;
  const proxy = await startProxy(t, cluster, () => !isDown, refusal("no_leader", true));
  const [client, observer, seen] = [await clientOf(t, proxy), await clientOf(t, cluster), []];
  await fill(client, "/outage", 2);
  const handle = async ({ value, attempt, signal }) => {
    if (seen.push(`${value}:${attempt}`) > 2 || value === "0") return;
    isDown = true;
    await until(() => signal.aborted);
    isDown = false;
  };
  await using _ = client.work("/outage", handle, { ttlSeconds: 2, concurrency: 2 });
  await until(() => isEmpty(observer, "/outage"));
  assert.deepEqual(seen, ["0:1", "1:1", "1:1"]);
});

test("a worker drains a full store, and kills no job in it", async (t) => {
  const full = await startCluster((end) => t.after(end), { quota_mib: 1 });
  const [client, attempts] = [await clientOf(t, full), []];
  await fill(client, "/q", 100);
  const isRefused = ({ code }) => code === "space_exceeded";
  await until(() => client.put(`/fill/${Math.random()}`, "x".repeat(600_000)).then(() => false, isRefused));
  const handle = ({ value, attempt }) => value === "0" && attempts.push(attempt) === 1 && client.put("/result", "");
  client.work("/q", handle, { concurrency: 64, maxAttempts: 1, retryMs: 0 });
  await until(() => isEmpty(client, "/q"));
  assert.deepEqual(attempts, [1, 1]);
  await client.close();
});

const CLAIM = { job: "a", token: 5 };
const NOTHING = { ended: [], jobs: [], claims: [], place: 0, more: false };
const TAKEN = { ...NOTHING, jobs: [{ ...CLAIM, value: "", attempt: 1 }], claims: [CLAIM] };

async function scripted(t, work) {
  const node = await scriptedNode(t, { grant_lease: () => ({ lease: 7, ttl: 600 }), changes: () => null, work });
  node.status.release = "3.0.0";
  return { node, client: await clientOf(t, node) };
}

test("ends go alone while claims are refused, and those that were left out go again", async (t) => {
  const alone = [
    { ...NOTHING, claims: [CLAIM], more: true },
    { ...NOTHING, ended: [true] },
  ];
  const work = ({ count }) =>
    node.got("work").length === 1 ? TAKEN : count ? refusal("space_exceeded") : alone.shift();
  const { node, client } = await scripted(t, work);
  await using _ = client.work("/q", (job) => job.done(), { concurrency: 8 });
  await until(() => node.got("work").length > 5);
  const asked = node.got("work").map(({ count, ends }) => `${count}+${ends.length}`);
  assert.deepEqual(asked.slice(0, 6), ["8+0", "7+1", "1+1", "0+1", "0+1", "1+0"]);
});

test("an error that no retry mends ends the worker, and reaches wait", async (t) => {
  const { node, client } = await scripted(t, () => refusal("permission_denied"));
  const message = 'work "/q": permission_denied';
  await assert.rejects(client.work("/q", assert.fail).wait(), { code: "permission_denied", message });
  assert.equal(node.got("revoke_lease").length, 1);
  await warned(/the worker of '\/q' stops/);
  const old = await clientOf(t, await scriptedNode(t, { grant_lease: () => ({ lease: 7, ttl: 600 }) }));
  await assert.rejects(old.work("/q", assert.fail).wait(), { code: "upgrade_needed", message: /needs 3.0/ });
});

test("stop ends although the cluster is silent, and says which end it could not send", async (t) => {
  const { node, client } = await scripted(t, ({ ends }) => (ends.length ? null : TAKEN));
  const worker = client.work("/silent", () => {});
  await until(() => node.got("work").length > 1);
  await worker.stop({ timeoutMs: 0 });
  await warned(/of '\/silent' may run again/);
});

for (const [way, run] of Object.entries({
  take: (client, name, work) => client.take(name, work, { maxAttempts: 1 }).catch(() => {}),
  work: (client, name, work) => {
    const worker = client.work(name, (job) => work(job).finally(() => void worker.stop()), { maxAttempts: 1 });
    return worker.wait();
  },
})) {
  const twice = range(2).map(() => ({ op: "put", key: "/twice", value: "" }));

  test(`a job of ${way} ends together with writes, also after a refusal`, async (t) => {
    const [client, name] = [await clientOf(t, cluster), `/then-${way}`];
    const then = [{ op: "put", key: `${name}/result`, value: "ok", ttlSeconds: 600 }];
    let codes;
    await client.enqueue(name, "");
    await run(client, name, async (job) => {
      const codeOf = (steps) => job.done({ then: steps }).catch(({ code }) => code);
      codes = [await codeOf(twice), await codeOf(then), await codeOf(then), job.signal.aborted];
    });
    assert.deepEqual(codes, ["duplicate_key", undefined, "job_lost", false]);
    assert.deepEqual(await keysOf(client, `${name}/`), [`${name}/result`]);
    assert((await client.get(`${name}/result`)).lease);
  });

  test(`a job of ${way} has failed if its writes are refused, and writes nothing after its loss`, async (t) => {
    const [client, name] = [await clientOf(t, cluster), `/refused-${way}`];
    await fill(client, name, 2);
    await run(client, name, async (job) => void job.done({ then: twice }));
    assert.match(await client.take(`${name}/dead`, ({ lastError }) => lastError), /^AssentError: done "/);
    let code;
    await run(client, name, async (job) => {
      await client.delete(job.fence.key);
      code = await job.done({ then: twice.slice(1) }).catch((error) => error.code);
    });
    assert.deepEqual([code, await client.get("/twice")], ["job_lost", null]);
  });
}
