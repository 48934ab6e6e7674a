import assert from "node:assert/strict";
import { after, test } from "node:test";
import { clientOf, next, range, startCluster, until } from "./helpers.mjs";

const cluster = await startCluster(after, { size: 3 });

for (const fault of ["kill", "pause", "cut"]) {
  test(`a client that was given only the leader loses and repeats nothing through its ${fault}`, async (t) => {
    t.after(() => cluster.run("recover"));
    const leader = await cluster.run("leader");
    const client = await clientOf(t, { endpoints: [cluster.endpoints[leader.slice(1) - 1]] });
    const key = `/${fault}`;
    const watch = client.watch(key, { afterRevision: (await client.put("/start", "")).revision });
    const views = client.watchCluster();
    assert.equal((await next(views)).members.length, 3);
    const [written, seen] = [[], []];
    const watching = (async () => {
      for await (const event of watch) seen.push(event.modRevision);
    })();
    let enough = Infinity;
    const write = async () => {
      while (written.length < enough) written.push((await client.put(key, "")).revision);
    };
    const work = async () => {
      const writers = Promise.all(range(32).map(write));
      await until(() => written.length > 100);
      await cluster.run(fault, leader);
      enough = written.length + 200;
      await writers;
    };
    await client.lock("/lock", work, { ttlSeconds: 60 });
    assert.equal((await client.get(key)).version, written.length);
    await until(() => seen.length >= written.length);
    assert.deepEqual(
      seen,
      written.sort((a, b) => a - b),
    );
    await until(async () => ![null, leader].includes((await next(views)).leader));
    await until(async () => (await client.status()).node === (await cluster.run("leader")));
    await client.close();
    await watching;
  });
}
