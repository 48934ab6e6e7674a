import assert from "node:assert/strict";
import { after, test } from "node:test";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { all, block, clientOf, python, range, startCluster, until } from "./helpers.mjs";

const cluster = await startCluster(after);
const LONG = { ttlSeconds: 600 };
const queued = (client, name, count) => until(async () => (await all(client.list(`${name}/`))).length === count);

test("contenders take turns with rising tokens, and ignore other keys", async (t) => {
  const client = await clientOf(t, cluster);
  await client.put("/turns/0", "");
  await client.put("/turns/data", "", LONG);
  let last = 0;
  const work = async ({ token, fence }) => {
    assert(token > last);
    last = token;
    await client.put("/fenced", "", { when: fence });
    assert.equal(last, token);
  };
  await Promise.all(range(20).map((n) => client.lock(n % 2 ? "/turns" : "/turns/", work, LONG)));
  await assert.rejects(
    client.lock("/turns", () => Promise.reject(new RangeError()), LONG),
    RangeError,
  );
  await queued(client, "/turns", 2);
});

test("the lock and `assent lock` wait for each other", async (t) => {
  const client = await clientOf(t, cluster);
  let other;
  let output = "";
  await client.lock(
    "/shared",
    async () => {
      other = spawn(python, [
        "-m",
        "assentd",
        "--endpoints",
        cluster.endpoints[0],
        "--keys",
        "",
        "lock",
        "/shared",
        "--",
        "cat",
      ]);
      t.after(() => other.kill());
      other.stdout.on("data", (data) => {
        output += data;
      });
      other.stdin.write("inside");
      await queued(client, "/shared", 2);
      await sleep(300);
      assert.equal(output, "");
    },
    LONG,
  );
  await until(() => output);
  await assert.rejects(client.lock("/shared", assert.fail, { timeoutMs: 500 }), { code: "timeout" });
  other.stdin.end();
  await Promise.all([once(other, "exit"), client.lock("/shared", () => {})]);
});

test("a rival whose lease id is beyond 2^53 counts in every spelling", async (t) => {
  const client = await clientOf(t, cluster);
  const id = 2n ** 63n - 3n;
  await cluster.run("grant", `${id}`);
  for (const key of [`/big/${id}`, `/big/read/${id.toString(16)}`, `/big/write/${id.toString(16)}`]) {
    await client.put(key, "", { lease: `${id}` });
    assert.equal((await client.get(key)).lease, `${id}`);
    await assert.rejects(client.lock("/big", assert.fail, { signal: AbortSignal.timeout(300) }), { code: "aborted" });
    await client.delete(key);
    await queued(client, "/big", 0);
  }
});

test("a new value keeps the lock, and a deleted key loses it", async (t) => {
  const client = await clientOf(t, cluster);
  await client.lock(
    "/key",
    async ({ fence: { key } }) => {
      await client.put(key, "half done", { lease: (await client.get(key)).lease });
      await sleep(300);
    },
    LONG,
  );
  let when;
  const work = async ({ fence, signal }) => {
    when = fence;
    await client.delete(fence.key);
    await until(() => signal.aborted);
  };
  await assert.rejects(client.lock("/key", work, LONG), { code: "lock_lost" });
  await assert.rejects(client.put("/late", "", { when }), { code: "condition_failed" });
});

test("a refused fence is a lost lock, whose error says that the work has run", async (t) => {
  const client = await clientOf(t, cluster);
  const lose = ({ fence }) => Promise.all([client.delete(fence.key), client.put("/late", "", { when: fence })]);
  const { code, mayHaveApplied, cause } = await client.lock("/refused", lose, LONG).catch((error) => error);
  assert.deepEqual([code, mayHaveApplied, cause?.code], ["lock_lost", true, "condition_failed"]);
  const conflict = ({ fence }) => client.put("/late", "", { when: [fence, { key: "/late", version: 9 }] });
  await assert.rejects(client.lock("/refused", conflict, LONG), { code: "condition_failed" });
});

test("a revocation that is given up may still delete the keys", async (t) => {
  const lease = await (await clientOf(t, cluster)).lease();
  await assert.rejects(lease.revoke({ signal: AbortSignal.abort() }), { code: "aborted", mayHaveApplied: true });
});

test("a blocked event loop loses the lock before any timer runs, and a waiter queues again", async (t) => {
  const client = await clientOf(t, cluster);
  let waiter;
  let hasNoticed;
  const work = async ({ signal }) => {
    waiter = client.lock("/blocked", () => "entered", { ttlSeconds: 2 });
    await until(async () => signal.aborted || (await all(client.list("/blocked/"))).length === 2);
    block(2100);
    hasNoticed = signal.aborted;
  };
  await assert.rejects(client.lock("/blocked", work, { ttlSeconds: 2 }), { code: "lock_lost" });
  assert(hasNoticed);
  assert.equal(await waiter, "entered");
});

test("a lease renews itself, and a suspend ends it", { skip: process.platform !== "linux" }, async (t) => {
  const client = await clientOf(t, cluster);
  const [{ uptime }, { now }] = [os, Date];
  let suspendedSeconds = 0;
  // Linux adds a suspend to both clocks at once.
  os.uptime = () => uptime() + suspendedSeconds;
  Date.now = () => now() + 1000 * suspendedSeconds;
  syncBuiltinESMExports();
  const lease = await client.lease(LONG);
  for (const _ of range(4)) {
    suspendedSeconds += 160;
    await sleep(300);
    await (await client.lease()).revoke(); // answered after the renewal
  }
  assert(!lease.signal.aborted);
  suspendedSeconds += 600;
  assert.throws(() => lease.signal.throwIfAborted(), { code: "lease_lost" });
});

test("close revokes leases, but frees no lock whose work goes on", async (t) => {
  const [client, observer] = [await clientOf(t, cluster), await clientOf(t, cluster)];
  await client.put("/closing/service", "", { lease: await client.lease(LONG) });
  await assert.rejects(
    client.lock("/closing", () => client.close(), LONG),
    { code: "closed" },
  );
  await until(async () => !(await observer.get("/closing/service")));
  await queued(observer, "/closing", 1);
});
