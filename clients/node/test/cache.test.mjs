import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import { clientOf, range, refusal, scriptedNode, startCluster, startProxy, startRelay, until } from "./helpers.mjs";

const cluster = await startCluster(after);

/** Returns a cache, and a list of what it has reported. */
async function listened(client, path) {
  const told = [];
  const cache = await client.cache(path, {
    onChange: ({ name, previous, value }) => told.push([name, previous, value]),
  });
  return { cache, told };
}

test("a cache has the keys below its path, and reports each change", async (t) => {
  const client = await clientOf(t, cluster);
  await Promise.all(["/a", "/a/x", "/ab"].map((key) => client.put(key, "1")));
  const { cache, told } = await listened(client, "/a/");
  assert.deepEqual([cache.copy(), told.splice(0)], [new Map([["x", "1"]]), [["x", undefined, "1"]]]);
  const waited = cache.waitFor("deep/y");
  await client.put("/a/deep/y", "2");
  assert.equal(await waited, "2");
  const { revision } = await client.delete("/a/x");
  await cache.catchUp();
  assert.deepEqual([cache.get("x"), cache.record("deep/y").version, cache.revision], [undefined, 1, revision]);
  await assert.rejects(cache.waitFor("x", { timeoutMs: 10 }), { code: "timeout" });
  await assert.rejects(cache.waitFor("x", { signal: AbortSignal.abort() }), { code: "aborted" });
  const ended = assert.rejects(cache.waitFor("x"), { code: "closed" });
  await client.close();
  await ended;
  assert.deepEqual([cache.get("deep/y"), told.length, cache.signal.aborted], ["2", 2, true]);
});

test("no reader sees half a transaction, or misses a write after catchUp", async (t) => {
  const client = await clientOf(t, cluster);
  let [cache, halves] = [undefined, 0];
  cache = await client.cache("/pair", { onChange: () => (halves += cache.get("a") !== cache.get("b")) });
  for (const value of range(50).map(String)) {
    await client.txn({ then: ["a", "b"].map((name) => ({ op: "put", key: `/pair/${name}`, value })) });
    await cache.catchUp();
    assert.equal(cache.get("b"), value);
  }
  assert.equal(halves, 0);
});

test("an onChange may wait for its cache, and still gets each change in order", async (t) => {
  const client = await clientOf(t, cluster);
  const told = [];
  const onChange = async ({ name }) => {
    told.push(name);
    if (name === "host") told.push(await cache.waitFor("port"), await cache.catchUp());
  };
  const cache = await client.cache("/db", { onChange });
  await client.put("/db/host", "db1");
  await until(() => told.length);
  for (const name of ["user", "port"]) await client.put(`/db/${name}`, "5432");
  await until(() => told.length === 5);
  assert.deepEqual(told, ["host", "5432", undefined, "user", "port"]);
});

test("the changes behind an onChange that waits for long are merged", async (t) => {
  const events = (name, value, revision) => [{ type: "put", key: `/m/${name}`, value, mod_revision: revision }];
  const changes = ({ after_revision: after }) => {
    const [name, value] = { 1: ["first", ""], 101: ["last", ""] }[after] ?? ["large", `${after}`.padEnd(1 << 20)];
    return after > 101 ? null : { events: events(name, value, after + 1), revision: after + 1 };
  };
  const client = await clientOf(t, await scriptedNode(t, { list: () => ({ items: [] }), changes }));
  const told = [];
  const onChange = async ({ name, value, previous }) => {
    if (name === "first") await cache.waitFor("last");
    told.push([previous?.trim(), value.trim()]);
  };
  const cache = await client.cache("/m", { onChange });
  await until(() => told.length > 1 && !told.at(-1)[1]);
  const large = told.slice(1, -1);
  assert(large.length < 64 && large.at(-1)[1] === "100");
  assert(large.every(([previous], n) => previous === large[n - 1]?.[1]));
});

test("neither a binary value nor an error of onChange ends a cache", async (t) => {
  const client = await clientOf(t, cluster);
  const { cache } = await listened(client, "/odd");
  const warned = once(process, "warning");
  await client.put("/odd/binary", Uint8Array.of(255));
  assert.match((await warned)[0].message, /goes on after an error of onChange/);
  await client.put("/odd/text", "t");
  assert.equal(await cache.waitFor("text"), "t");
  assert.throws(() => cache.get("binary"), { code: "not_text" });
  assert.deepEqual([...(await client.cache("/odd", { bytes: true })).get("binary")], [255]);
});

test("after a compaction, a cache reads all again and reports only the differences", async (t) => {
  const client = await clientOf(t, cluster);
  await Promise.all(["same", "changed", "gone"].map((name) => client.put(`/c/${name}`, "old")));
  let isCompacted = false;
  const passes = ({ op }) => op !== "changes" || isCompacted;
  const proxy = await startProxy(t, cluster, passes, refusal("overloaded", true));
  const { cache, told } = await listened(await clientOf(t, proxy), "/c");
  for (const value of ["missed", "new"]) await client.put("/c/changed", value);
  await cluster.run("assent", "compact", `${(await client.delete("/c/gone")).revision}`);
  isCompacted = true;
  await cache.catchUp();
  await until(() => told.length >= 5);
  assert.deepEqual(told.slice(3), [
    ["changed", "old", "new"],
    ["gone", "old", undefined],
  ]);
});

test("after an outage, a cache trusts no revision, because the disks may have been put back", async (t) => {
  let value = "lost";
  const list = () => ({ revision: 5, items: [{ key: "/p/k", value, mod_revision: 5 }] });
  const pages = [null, { revision: 5, events: [] }];
  const node = await scriptedNode(t, { list, changes: () => pages.shift() ?? null });
  const relay = await startRelay(t, node.endpoints[0]);
  const client = await clientOf(t, relay);
  const cache = await client.cache("/p");
  await until(() => node.got("changes").length);
  value = "present";
  relay.hangUp();
  await until(() => cache.get("k") === "present");
  await client.close();
});

test("after a restore, a cache throws in place of its old values, and a new one works", async (t) => {
  const client = await clientOf(t, cluster);
  await client.put("/r/k", "saved");
  await cluster.run("assent", "snapshot", "save", "saved.backup");
  await client.put("/r/k", "lost");
  const { cache, told } = await listened(client, "/r");
  const waited = assert.rejects(cache.waitFor("never"), { code: "other_cluster" });
  await cluster.run("wipe", "saved.backup");
  await waited;
  for (const read of [() => cache.get("k"), () => cache.copy(), () => cache.catchUp()])
    await assert.rejects(async () => read(), { code: "other_cluster" });
  assert.deepEqual([(await (await clientOf(t, cluster)).cache("/r")).get("k"), told.length], ["saved", 1]);
});

for (const hidden of [false, true]) {
  test(`a cache follows through its leader's death${hidden ? ", behind one address" : ""}`, async (t) => {
    const three = await startCluster((end) => t.after(end), { size: 3, hidden });
    const leader = await three.run("leader");
    const [dying, other] = [leader.slice(1) - 1, leader.slice(1) % 3];
    const balancer = await startRelay(t, three.endpoints[dying]);
    const [reader, writer] = [await clientOf(t, hidden ? balancer : three), await clientOf(t, three)];
    const { cache, told } = await listened(reader, "/f");
    for (const value of range(100)) {
      await writer.put("/f/k", `${value}`);
      if (value !== 50) continue;
      await cache.catchUp();
      await three.run("kill", leader);
      assert.equal(cache.get("k"), "50");
      balancer.target = three.endpoints[other];
    }
    await cache.catchUp();
    await until(() => told.at(-1)[2] === "99");
    for (const [place, [, previous, value]] of told.slice(1).entries())
      assert(previous === told[place][2] && Number(value) > Number(previous), "it has gone back, or hidden a step");
    await three.run("kill", `n${other + 1}`);
    const { ageMs } = cache;
    await assert.rejects(cache.catchUp({ timeoutMs: 500 }), { code: "timeout" });
    assert(cache.get("k") === "99" && cache.ageMs > ageMs);
    await Promise.all([reader.close(), writer.close()]);
  });
}
