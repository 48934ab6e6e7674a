import assert from "node:assert/strict";
import { after, test } from "node:test";
import { chmodSync, copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { connect } from "assentd";
import { clientOf, next, startCluster, startRelay, until } from "./helpers.mjs";

const [plain, encrypted] = await Promise.all([
  startCluster(after, { hidden: true }),
  startCluster(after, { keys: true }),
]);
const hasIPv6 = Object.values(networkInterfaces())
  .flat()
  .some(({ address }) => address === "::1");

test("an IPv6 address serves", { skip: !hasIPv6 }, async (t) => {
  await (await clientOf(t, await startRelay(t, plain.endpoints[0], "::1"))).get("/k");
});

test("a write whose answer is lost is applied once", async (t) => {
  const relay = await startRelay(t, plain.endpoints[0]);
  const client = await clientOf(t, relay);
  const observer = await clientOf(t, { endpoints: plain.endpoints[0].replace("127.0.0.1", "localhost") });
  await client.put("/warm", "");
  relay.drops = true;
  const put = client.put("/once", "");
  await until(() => observer.get("/once"));
  relay.drops = false;
  relay.hangUp();
  assert.equal((await put).revision, (await observer.get("/once")).createRevision);
  await client.close();
});

test("answers that are 2 s late count, and cause no repetition", async (t) => {
  const relay = await startRelay(t, plain.endpoints[0]);
  const client = await clientOf(t, relay);
  await client.lock(
    "/lock",
    async () => {
      await client.put("/warm", "");
      relay.delayMs = 2000;
      await client.put("/late", "");
      relay.delayMs = 0;
    },
    { ttlSeconds: 60 },
  );
  assert.equal(relay.sent.match(/\/late/g).length, 1);
  await client.close();
});

test("a proxy without a node is not taken for wrong keys", async (t) => {
  const [{ endpoint }] = (await (await clientOf(t, plain)).status()).members;
  const { endpoints } = await startRelay(t, endpoint);
  await assert.rejects(connect({ endpoints, keys: encrypted.keys, timeoutMs: 4000 }), {
    code: "timeout",
    message: /no node serves.*assent up/,
  });
});

test("a damaged key file is named, and not quoted", async () => {
  const keys = `${encrypted.directory}/damaged.key`;
  writeFileSync(keys, readFileSync(encrypted.keys, "utf8").replace(/^secret = "/m, "secret = "));
  await assert.rejects(connect({ keys }), { code: "keys_unusable", message: /^[^=]*damaged.key[^=]*$/ });
});

test("a key file that every user can read is refused", async () => {
  const keys = `${encrypted.directory}/public.key`;
  copyFileSync(encrypted.keys, keys);
  chmodSync(keys, 0o644);
  const connected = connect({ keys, endpoints: encrypted.endpoints }).then((client) => client.close());
  await assert.rejects(connected, { code: "keys_unusable", message: /chmod/ });
});

test("a lock and a watch outlast a key rotation, and wrong keys get advice", async (t) => {
  const old = `${encrypted.directory}/old.key`;
  copyFileSync(encrypted.keys, old);
  await encrypted.run("assent", "user", "add", "web", "--write", "/app");
  const client = await clientOf(t, { keys: `${encrypted.directory}/web.key`, endpoints: encrypted.endpoints });
  await assert.rejects(client.put("/other", ""), { code: "permission_denied", mayHaveApplied: false });
  const follower = client.follow("/app/k");
  await next(follower);
  const rotate = async ({ fence }) => {
    for (const round of [1, 2, 3]) {
      await encrypted.run("assent", "keys", "rotate", "cluster.key", "root.key", "web.key");
      await until(async () => (await encrypted.run("log", "n1")).split("keys_changed").length > round);
      await client.put("/app/k", "", { when: fence });
      assert.equal((await next(follower)).version, round);
    }
  };
  await client.lock("/app/lock", rotate, { ttlSeconds: 60 });
  await encrypted.run("assent", "user", "remove", "web");
  await Promise.all([
    assert.rejects(next(follower), { code: /keys_refused|permission_denied/ }),
    assert.rejects(clientOf(t, { ...encrypted, keys: old }), { code: "keys_refused", message: /current key file/ }),
    assert.rejects(clientOf(t, { ...encrypted, keys: "" }), { code: "keys_refused", message: /ASSENT_KEYS/ }),
    assert.rejects(clientOf(t, { ...plain, keys: old }), { code: "keys_refused", message: /not encrypted/ }),
  ]);
});
