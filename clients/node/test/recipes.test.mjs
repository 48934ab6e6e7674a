import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { all, block, clientOf, range, refusal, scriptedNode, startCluster, startProxy, until } from "./helpers.mjs";

const cluster = await startCluster(after);
const LONG = { ttlSeconds: 600 };
const keysOf = async (client, prefix) => (await all(client.list(prefix, { bytes: true }))).map(({ key }) => key);
const attemptOf = (client, name) => client.take(name, ({ attempt }) => attempt, { timeoutMs: 90_000 });
const failing = () => Promise.reject(new RangeError("no"));

test("a counter is exact, and says when a number cannot be", async (t) => {
  const client = await clientOf(t, cluster);
  const sums = await Promise.all(range(100).map(() => client.add("/n")));
  assert.equal(new Set(sums).size, 100);
  assert.equal(await client.add("/n", -101), -1);
  await client.put("/n", `${Number.MAX_SAFE_INTEGER}`);
  await assert.rejects(client.add("/n", 2), { code: "too_large", mayHaveApplied: true });
  assert.equal((await client.get("/n")).value, "9007199254740993");
  await client.put("/n", "text");
  await assert.rejects(client.add("/n"), { code: "bad_request", message: /^add "\/n": .* is not of this recipe/ });
});

test("a refused turn says when to try again", async (t) => {
  const client = await clientOf(t, cluster);
  const turns = await Promise.all(range(50).map(() => client.rateLimit("/limit", 3, 600_000)));
  assert.deepEqual(turns[0], { isAllowed: true, retryAfterMs: 0 });
  assert.equal(turns.filter(({ isAllowed }) => isAllowed).length, 3);
  const { isAllowed, retryAfterMs } = await client.rateLimit("/limit", 3, 600_000);
  assert(!isAllowed && retryAfterMs > 0 && retryAfterMs <= 600_000);
});

test("callers wait in line for their turns, and only the first has one booked", async (t) => {
  const client = await clientOf(t, cluster);
  const turns = await Promise.all(range(6).map(() => client.rateLimit("/line", 2, 300, { waitMs: Infinity })));
  assert(turns.every(({ isAllowed }) => isAllowed));
  const stop = new AbortController();
  const ask = (waitMs) => client.rateLimit("/hour", 1, 3_600_000, { waitMs, signal: stop.signal });
  await ask(0);
  const waiting = range(3).map(() => assert.rejects(ask(Infinity), { code: "aborted" }));
  assert.equal((await ask(3 * 3_600_000)).isAllowed, false, "those in line want all turns until then");
  assert((await client.rateLimit("/hour", 1, 3_600_000)).retryAfterMs <= 2 * 3_600_000);
  stop.abort();
  await Promise.all(waiting);
  await until(async () => (await client.rateLimit("/hour", 1, 3_600_000)).retryAfterMs <= 3_600_000);
});

test("a caller that has slept through its turn gives that back, and waits for another", async (t) => {
  const rate = ({ unused_turn: unused }) => {
    if (!unused) setTimeout(block, 20, 500);
    return unused ? { turn: 8, after_ms: 0 } : { turn: 7, after_ms: 100 };
  };
  const node = await scriptedNode(t, { rate });
  assert((await (await clientOf(t, node)).rateLimit("/r", 1, 1000, { waitMs: 60_000 })).isAllowed);
  assert.equal(node.got("rate")[1].unused_turn, 7);
});

test("a listing ends at its limit, and asks for no further page", async (t) => {
  const list = ({ limit }) => ({ items: range(Math.min(limit, 3)).map((n) => ({ key: `/${n}` })), more: true });
  const node = await scriptedNode(t, { list });
  const client = await clientOf(t, node);
  for (const limit of [1, 3, 4]) assert.equal((await all(client.list("/", { limit }))).length, limit);
  assert.equal(node.got("list").length, 4);
});

test("a put with a TTL takes many conditions", async (t) => {
  const client = await clientOf(t, cluster);
  const options = { ...LONG, when: range(128).map(() => ({ key: "/first", version: 0 })) };
  await client.put("/first", "1", options);
  await assert.rejects(client.put("/first", "2", options), { code: "condition_failed", mayHaveApplied: false });
  await client.put("/second", "", { lease: (await client.get("/first")).lease });
});

test("jobs come by priority and once, and the end of one's own claim is no loss", async (t) => {
  const client = await clientOf(t, cluster);
  const late = await client.enqueue("/q", "late", { once: "a" });
  assert.deepEqual(await client.enqueue("/q/", "twice", { once: "a" }), { id: late.id, isNew: false });
  await client.enqueue("/q", Uint8Array.of(255), { priority: 1 });
  const first = await client.take("/q", (job) => job, { bytes: true });
  const second = await client.take("/q", (job) => client.put("/result", "", { when: job.fence }).then(() => job));
  assert.deepEqual([[...first.value], second.value, second.id, second.attempt], [[255], "late", late.id, 1]);
  await assert.rejects(client.take("/q", assert.fail, { timeoutMs: 2000 }), { code: "queue_empty" });
  await until(async () => (await keysOf(client, "/q/")).join() === "/q/once/a");
});

for (const [what, hold, code] of [
  ["lock", (client, work) => client.lock("/ends/lock", work), "lock_lost"],
  ["slot", (client, work) => client.lock("/ends/slot", work, { size: 2 }), "lock_lost"],
  ["job", (client, work) => client.enqueue("/ends/q", "").then(() => client.take("/ends/q", work)), "job_lost"],
]) {
  test(`the signal of a ${what} aborts when its work has returned or thrown`, async (t) => {
    const client = await clientOf(t, cluster);
    let signal = await hold(client, (held) => held.signal);
    assert.equal(signal.reason?.code, code);
    const work = (held) => {
      signal = held.signal;
      return failing();
    };
    await assert.rejects(hold(client, work), RangeError);
    assert.equal(signal.reason?.code, code);
  });
}

test("the signal of a job that is given back lasts until its work has ended", async (t) => {
  const client = await clientOf(t, cluster);
  await client.enqueue("/lasts", "");
  const signal = await client.take("/lasts", async ({ giveBack, signal }) => {
    await giveBack();
    await client.take("/lasts", () => {});
    signal.throwIfAborted();
    return signal;
  });
  assert(signal.aborted);
});

test("waiting workers share the jobs, also large and delayed ones", async (t) => {
  const client = await clientOf(t, cluster);
  const taken = Promise.all(range(20).map(() => client.take("/many", ({ value }) => value.length)));
  await until(async () => (await keysOf(client, "/many/takers/")).length === 20);
  const sizes = range(20).map((n) => (n < 19 ? n : 1_500_000));
  await Promise.all(sizes.map((size, n) => client.enqueue("/many", "x".repeat(size), { delayMs: 100 * (n % 2) })));
  assert.deepEqual(new Set(await taken), new Set(sizes));
});

test("a failing job waits, and then dies with its error", async (t) => {
  const client = await clientOf(t, cluster);
  const { id } = await client.enqueue("/bad", "");
  for (const _ of range(2)) await assert.rejects(client.take("/bad", failing, { maxAttempts: 2, retryMs: 50 }), /no/);
  const dead = await client.take("/bad/dead", (job) => job);
  assert.deepEqual([dead.id, dead.failedAttempts, dead.lastError], [id, 2, "RangeError: no"]);
  await client.enqueue("/bad", Uint8Array.of(255));
  await assert.rejects(client.take("/bad", assert.fail, { retryMs: 600_000 }), { code: "not_text" });
  assert.equal((await keysOf(client, "/bad/jobs-later/")).length, 1);
});

test("a job that is given back keeps its attempts, and is not done", async (t) => {
  const client = await clientOf(t, cluster);
  await client.enqueue("/back", "");
  for (const _ of range(3)) await client.take("/back", (job) => job.giveBack(), { maxAttempts: 1 });
  assert.equal(await attemptOf(client, "/back"), 1);
});

test("a job can say later or never, and only its first outcome counts", async (t) => {
  const client = await clientOf(t, cluster);
  for (const value of ["later", "never"]) await client.enqueue("/says", value);
  await client.take("/says", async (job) => {
    await job.giveBack({ delayMs: 600_000 });
    await assert.rejects(job.done(), { code: "job_lost" });
  });
  await client.take("/says", (job) => job.fail(new RangeError("corrupt"), { isFinal: true }));
  assert.equal((await keysOf(client, "/says/jobs-later/")).length, 1);
  const dead = await client.take("/says/dead", (job) => job);
  assert.deepEqual([dead.value, dead.failedAttempts, dead.lastError], ["never", 1, "RangeError: corrupt"]);
});

test("an error without a text is an ordinary failure", async (t) => {
  const client = await clientOf(t, cluster);
  const mute = Object.defineProperty(new Error(), "message", { get: assert.fail });
  await client.enqueue("/mute", "");
  const thrown = await client.take("/mute", () => Promise.reject(mute), { maxAttempts: 1 }).catch((error) => error);
  assert(thrown === mute);
  assert.equal(await client.take("/mute/dead", ({ lastError }) => lastError), "an error without a text");
});

test("close begins no job, and lets a running one finish with its calls", async (t) => {
  const [client, observer] = [await clientOf(t, cluster), await clientOf(t, cluster)];
  await client.enqueue("/closing", "");
  const result = await client.take("/closing", async () => {
    const waiting = client.take("/closing", assert.fail);
    client.close();
    await assert.rejects(waiting, { code: "closed" });
    await sleep(50);
    return client.put("/closed", "").then(() => "sent");
  });
  await client.close();
  assert.deepEqual([result, await keysOf(observer, "/closing/jobs")], ["sent", []]);
});

test("a job that returns because close has aborted it stays, and waits after a second attempt", async (t) => {
  const [client, observer] = [await clientOf(t, cluster), await clientOf(t, cluster)];
  await client.enqueue("/cut", "");
  await client.take("/cut", (job) => job.fail(), { retryMs: 0 });
  const work = ({ signal }) => client.close() && until(() => signal.aborted);
  await assert.rejects(client.take("/cut", work, { retryMs: 600_000 }), { code: "closed", mayHaveApplied: true });
  await client.close();
  assert.equal((await keysOf(observer, "/cut/jobs-later/")).length, 1);
});

test("a worker at a follower passes more large jobs than a client may leave unread", async (t) => {
  const three = await startCluster((end) => t.after(end), { size: 3 });
  const producer = await clientOf(t, three);
  const { leader, members } = await producer.status();
  const { endpoint } = members.find(({ name }) => name !== leader);
  const client = await clientOf(t, await startProxy(t, { endpoints: [endpoint] }, () => true));
  for (const _ of range(80)) {
    await producer.enqueue("/large", "x".repeat(1e6));
    assert.equal(await client.take("/large", ({ value }) => value.length, { timeoutMs: 60_000 }), 1e6);
  }
  await Promise.all([client.close(), producer.close()]);
});

for (const [how, lose] of Object.entries({
  "its claim is deleted": (client, { fence }) => client.delete(fence.key),
  "its lease runs out": () => block(2100),
})) {
  test(`the work gets a signal when ${how}, and a last attempt without an outcome buries the job`, async (t) => {
    const client = await clientOf(t, cluster);
    const [name, options] = [`/${how}`, { ttlSeconds: 2, maxAttempts: 1 }];
    await client.enqueue(name, "lost");
    const work = async (job) => {
      await lose(client, job);
      await until(() => job.signal.aborted);
    };
    await assert.rejects(client.take(name, work, options), { code: "job_lost", mayHaveApplied: true });
    const next = client.take(name, ({ value }) => value, { maxAttempts: 1 });
    assert.match(await client.take(`${name}/dead`, ({ lastError }) => lastError), /its last worker died/);
    await client.enqueue(name, "next");
    assert.equal(await next, "next");
  });
}

for (const how of ["aborted", "closed"]) {
  for (const op of ["take", "txn"]) {
    test(`a take that is ${how} before the answer to its ${op} uses up no attempt`, async (t) => {
      const [name, stop] = [`/${how}-${op}`, new AbortController()];
      const proxy = await startProxy(t, cluster, (request) => request.op !== op);
      const [client, worker] = [await clientOf(t, cluster), await clientOf(t, proxy)];
      await client.enqueue(name, "");
      const take = worker.take(name, assert.fail, { ...LONG, maxAttempts: 1, signal: stop.signal });
      const refused = assert.rejects(take, { code: how, mayHaveApplied: false });
      await until(() => proxy.dropped);
      await (how === "closed" ? worker.close() : stop.abort());
      await refused;
      assert.equal(await attemptOf(client, name), 1);
    });
  }
}

test("an abort ends a waiting take and its place, but no work", async (t) => {
  const client = await clientOf(t, cluster);
  const stop = new AbortController();
  await client.enqueue("/stop", "");
  const work = async ({ signal }) => {
    const waiting = client.take("/stop", assert.fail, { ...LONG, signal: stop.signal });
    await until(async () => (await keysOf(client, "/stop/takers/")).length);
    stop.abort("enough");
    await assert.rejects(waiting, { code: "aborted", cause: "enough" });
    signal.throwIfAborted();
  };
  await client.take("/stop", work, { signal: stop.signal });
  await until(async () => !(await keysOf(client, "/stop/")).length);
});

test("a worker goes on with its job after lost answers, and finishes it once", async (t) => {
  const seen = new Set();
  const isRepeated = ({ op }) => !["take", "done"].includes(op) || seen.size === seen.add(op).size;
  const proxy = await startProxy(t, cluster, isRepeated, refusal("outcome_unknown"));
  const client = await clientOf(t, proxy);
  await client.enqueue("/lossy", "");
  assert.deepEqual([await attemptOf(client, "/lossy"), proxy.dropped], [1, 2]);
  assert.deepEqual(await keysOf(client, "/lossy/"), []);
});

test("a last attempt that begins in a full store does not count", async (t) => {
  const full = await startCluster((end) => t.after(end), { quota_mib: 1 });
  const client = await clientOf(t, full);
  await client.enqueue("/q", "");
  const fill = () => client.put(`/fill/${Math.random()}`, "x".repeat(600_000));
  await until(() =>
    fill().then(
      () => false,
      ({ code }) => code === "space_exceeded",
    ),
  );
  await assert.rejects(client.take("/q", failing, { maxAttempts: 1, retryMs: 0 }), RangeError);
  assert.equal(await attemptOf(client, "/q"), 1);
  await client.close();
});

test("a semaphore has as many holders as its size, and refuses another size", async (t) => {
  const client = await clientOf(t, cluster);
  let [holders, most, isOpen] = [0, 0, false];
  const work = async ({ signal }) => {
    most = Math.max(most, ++holders);
    await until(() => isOpen);
    signal.throwIfAborted();
    holders--;
  };
  const held = Promise.all(range(12).map(() => client.lock("/slots", work, { ...LONG, size: 3 })));
  await until(async () => holders === 3 && (await keysOf(client, "/slots/")).length === 12);
  await assert.rejects(client.lock("/slots", assert.fail, { size: 4 }), { code: "sizes_differ", message: /size 3/ });
  await assert.rejects(client.lock("/slots", assert.fail, { size: 3, timeoutMs: 2000 }), { isBusy: true });
  isOpen = true;
  await held;
  assert.equal(most, 3);
});

const GRANT = { grant_lease: () => ({ lease: 7, ttl: 600 }), changes: () => null };

test("a slot for which the node has no room asks again, and never watches", async (t) => {
  const answers = [{ ...refusal("lock_pending"), token: 5 }, refusal("overloaded", true), { token: 5 }];
  const node = await scriptedNode(t, { ...GRANT, lock: () => answers.shift() });
  assert.equal(await (await clientOf(t, node)).lock("/s", ({ token }) => token, { size: 2 }), 5);
  assert.deepEqual([answers, node.got("list")], [[], []]);
});

test("the give-back of an aborted take outlasts an election, and comes before the revocation", async (t) => {
  const stop = new AbortController();
  const fail = () => (node.got("fail").length > 14 ? {} : refusal("overloaded", true));
  const node = await scriptedNode(t, { ...GRANT, take: () => stop.abort() ?? null, fail });
  await assert.rejects((await clientOf(t, node)).take("/q", assert.fail, { signal: stop.signal }), { code: "aborted" });
  await until(() => node.got("revoke_lease").length);
  assert.equal(node.got("fail").length, 15);
});

test("a recipe waits a moment for a new cluster's version, and not forever", async (t) => {
  const answers = [refusal("upgrade_needed"), refusal("upgrade_needed"), { value: 1 }];
  const client = await clientOf(t, await scriptedNode(t, { add: () => answers.shift() ?? refusal("upgrade_needed") }));
  assert.equal(await client.add("/n"), 1);
  await assert.rejects(client.add("/n"), { code: "upgrade_needed", mayHaveApplied: false });
});
