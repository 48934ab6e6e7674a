import assert from "node:assert/strict";
import { after, test } from "node:test";
import { all, clientOf, next, range, startCluster, until } from "./helpers.mjs";

const cluster = await startCluster(after);

test("a value's type depends on the option, and any bytes come back", async (t) => {
  const client = await clientOf(t, cluster);
  assert.equal(await client.get("/v"), null);
  for (const value of ["", "\ufeffé😀", '{"lease":12345678901234567890}', "\0".repeat(1_500_000)]) {
    await client.put("/v", value);
    assert.equal((await client.get("/v")).value, value);
    assert.deepEqual((await client.get("/v", { bytes: true })).value, Buffer.from(value));
  }
  const key = "/odd/é/\udcff";
  await client.put(key, Uint8Array.of(1, 255).subarray(1));
  await assert.rejects(client.get(key), { code: "not_text" });
  const [record] = await all(client.list("/odd/", { bytes: true }));
  assert.deepEqual([record.key, [...record.value]], [key, [255]]);
  for (const size of [2e6, 5e6])
    await assert.rejects(client.put("/v", "x".repeat(size)), { code: "too_large", mayHaveApplied: false });
});

test("a transaction applies all steps or none", async (t) => {
  const client = await clientOf(t, cluster);
  const key = "/t/a";
  const { revision } = await client.put(key, "1", { when: { key, version: 0 }, message: "the reason" });
  const then = [
    { op: "deletePrefix", prefix: "/t/" },
    { op: "put", key: "/moved", value: "1" },
  ];
  await assert.rejects(client.txn({ when: { key, value: "2" }, then }), { code: "condition_failed" });
  const when = [
    { key, modRevision: revision },
    { key, lease: null },
    { key, compare: ">", createRevision: 0 },
  ];
  assert.deepEqual(await client.txn({ when, then }), { revision: revision + 1, deleted: 1 });
  assert.match(await cluster.run("assent", "log", "/t"), /the reason/);
});

test("all pages of a listing show one revision", async (t) => {
  const client = await clientOf(t, cluster);
  await Promise.all(range(2100).map((n) => client.put(`/pages/${n}`, "")));
  const listings = [client.list("/pages/"), client.children("/pages")];
  await Promise.all(listings.map(next));
  await client.deletePrefix("/pages/");
  for (const listing of listings) assert.equal((await all(listing)).length, 2099);
});

test("a key with a TTL expires", async (t) => {
  const client = await clientOf(t, cluster);
  await client.put("/ttl", "", { ttlSeconds: 2 });
  await until(async () => !(await client.get("/ttl")));
});

test("a burst of 100 000 calls with one signal waits in the client, beside a held lock", async (t) => {
  const client = await clientOf(t, cluster);
  const burst = ({ signal }) =>
    Promise.all(
      range(100_000).map((n) => (n % 10 ? client.get("/none", { signal }) : client.put("/burst", "", { signal }))),
    );
  await client.lock("/lock", burst, { ttlSeconds: 60 });
  assert.equal((await client.get("/burst")).version, 10_000);
});

test("many large answers at once all arrive", async (t) => {
  const client = await clientOf(t, cluster);
  await client.put("/large", "x".repeat(1e6));
  await Promise.all(range(100).map(async () => assert.equal((await client.get("/large")).value.length, 1e6)));
});

test("thousands of watches get their events, and end with the client", async (t) => {
  const client = await clientOf(t, cluster);
  const { revision } = await client.put("/w", "");
  const watches = range(2500).map((n) => client.watch(`/w/${n}/`, { afterRevision: revision }));
  const events = watches.map(next);
  await client.put("/w/2499/k", "2499");
  await events[2499];
  await Promise.all(range(2499).map((n) => client.put(`/w/${n}/k`, `${n}`)));
  assert.deepEqual(
    (await Promise.all(events)).map(({ value }) => Number(value)),
    range(2500),
  );
  const rests = Promise.all(watches.map(all));
  await client.close();
  assert.deepEqual((await rests).flat(), []);
  await assert.rejects(client.get("/w"), { code: "closed" });
});

test("without its history, watch throws and follow begins again", async (t) => {
  const client = await clientOf(t, cluster);
  const follower = client.follow("/c/");
  const { revision } = await next(follower);
  for (const value of "123") await client.put("/c/k", value);
  await cluster.run("assent", "compact", `${revision + 3}`);
  await assert.rejects(next(client.watch("/c/", { afterRevision: revision })), { code: "compacted" });
  assert.equal((await next(follower)).records[0].value, "3");
  await client.delete("/c/k");
  assert.equal((await next(follower)).type, "delete");
});

for (const backup of [null, "saved.backup"]) {
  test(`nothing of the old cluster counts after a ${backup ? "restore" : "wipe"}`, async (t) => {
    const client = await clientOf(t, cluster);
    const other = { code: "other_cluster" };
    const lease = await client.lease({ ttlSeconds: 600 });
    const { revision } = await client.put("/old", "");
    const watched = assert.rejects(next(client.watch("/r/", { afterRevision: revision })), other);
    const follower = client.follow("/r/");
    await next(follower);
    const ended = [next(follower), client.work("/q", () => {}).wait()].map((each) => assert.rejects(each, other));
    let when;
    const work = async ({ signal, fence }) => {
      when = fence;
      if (backup) await cluster.run("assent", "snapshot", "save", backup);
      await cluster.run("wipe", backup);
      await until(() => signal.aborted);
    };
    await assert.rejects(client.lock("/lock", work, { ttlSeconds: 600 }), { code: "lock_lost" });
    await Promise.all([watched, ...ended]);
    for (const call of [
      client.put("/r/k", ""),
      client.get("/old"),
      client.lock("/lock", work),
      client.take("/q", work),
    ].map((each) => assert.rejects(each, other)))
      await call;
    const fresh = await clientOf(t, cluster);
    for (const old of [{ lease }, { when }])
      await assert.rejects(fresh.put("/r/k", "", old), { code: "wrong_cluster" });
    assert.equal(await fresh.get("/r/k"), null);
  });
}

test("a watch of one key skips the keys that begin with it", async (t) => {
  const client = await clientOf(t, cluster);
  const { revision } = await client.put("/one", "old");
  const watches = [client.watchKey("/one"), client.watchKey("/one", { afterRevision: revision })];
  await client.get("/one"); // by its answer, the first watch has begun
  await client.put("/one/below", "");
  await client.put("/one", "new");
  await client.delete("/one");
  for (const watch of watches) {
    assert.deepEqual([(await next(watch)).value, (await next(watch)).type], ["new", "delete"]);
  }
});
