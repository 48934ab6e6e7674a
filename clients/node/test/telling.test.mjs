// What the client tells a program: its state, and the call and cause of an error.

import assert from "node:assert/strict";
import { test } from "node:test";
import { all, clientOf, next, range, refusal, scriptedNode, startRelay, until } from "./helpers.mjs";

test("the state follows a lost connection, a lost leader, a silent node and the end", async (t) => {
  let isSilent = false;
  const node = await scriptedNode(t, { status: () => (isSilent ? null : node.status), changes: () => null });
  const relay = await startRelay(t, node.endpoints[0]);
  const client = await clientOf(t, relay);
  const states = client.watchState();
  assert.deepEqual([client.state, await next(states)], ["connected", "connected"]);
  next(client.watch("/", { afterRevision: 1 })); // an idle client looks only every 10 s
  for (const [harm, heal] of [
    [relay.hangUp, () => {}],
    [() => Object.assign(node.status, { leader: null }), () => Object.assign(node.status, { leader: "n1" })],
    [() => (isSilent = true), () => (isSilent = false)],
  ]) {
    harm();
    assert.equal(await next(states), "suspended");
    heal();
    assert.equal(await next(states), "connected");
  }
  const rest = all(states);
  await client.close();
  assert.deepEqual([await rest, client.state], [[], "suspended"]);
});

test("a loop that is busy misses no state, and an expired session is `lost`", async (t) => {
  const answers = [refusal("session_expired"), {}];
  const client = await clientOf(t, await scriptedNode(t, { put: () => answers.shift() }));
  const states = client.watchState();
  await next(states);
  await client.put("/k", "");
  await until(() => client.state === "connected");
  assert.deepEqual([await next(states), await next(states)], ["lost", "connected"]);
});

test("an error names its call and key once, as plain text", async (t) => {
  const deny = () => refusal("permission_denied");
  const operations = ["get", "put", "delete", "delete_prefix", "txn", "list", "children", "grant_lease"];
  const client = await clientOf(t, await scriptedNode(t, Object.fromEntries(operations.map((op) => [op, deny]))));
  const then = range(2).map((n) => ({ op: "delete", key: `/${n}` }));
  for (const [start, call] of [
    ['get "/k"', () => client.get("/k")],
    ['get "/a\\n\\u001b\\u009b"', () => client.get("/a\n\x1b\x9b")],
    [`get "${"k".repeat(200)}…"`, () => client.get("k".repeat(4000))],
    ['put "/k"', () => client.put("/k", "", { when: { key: "/other", version: 0 } })],
    ['put "/k"', () => client.put("/k", "", { ttlSeconds: 5 })],
    ['delete "/k"', () => client.delete("/k")],
    ['deletePrefix "/k"', () => client.deletePrefix("/k")],
    ['txn "/0"', () => client.txn({ then })],
    ["txn", () => client.txn({ then: [] })],
    ["lease", () => client.lease()],
    ['lock "/k"', () => client.lock("/k", assert.fail)],
    ...["list", "children", "watch", "watchKey", "follow"].map((op) => [`${op} "/k"`, () => next(client[op]("/k"))]),
  ])
    await assert.rejects(call, { code: "permission_denied", message: `${start}: permission_denied`, isBusy: false });
  const error = await client.get("/k").catch((error) => error);
  const states = client.watchState();
  await next(states);
  assert.equal(await states.throw(error).catch((error) => error), error);
});

test("a write in doubt says so once, and keeps the reason of its abort", async (t) => {
  const node = await scriptedNode(t, { put: () => null });
  const stop = new AbortController();
  const put = (await clientOf(t, node)).put("/k", "", { signal: stop.signal });
  await until(() => node.got("put").length);
  stop.abort("enough");
  const message = 'put "/k": the call was aborted (a write may have been applied)';
  await assert.rejects(put, { message, mayHaveApplied: true, cause: "enough" });
});

for (const [isBusy, op] of [true, false].flatMap((isBusy) => ["lock", "changes"].map((op) => [isBusy, op]))) {
  test(`a lock whose time is up in ${op} ${isBusy ? "behind its holder is" : "in an outage is not"} busy`, async (t) => {
    const wait = () => {
      if (isBusy) return null;
      node.status.leader = null;
      return refusal("no_leader", true);
    };
    const items = [1, 2].map((n) => ({ key: `/l/${n}`, lease: n, create_revision: n }));
    const node = await scriptedNode(t, {
      grant_lease: () => ({ lease: 2, ttl: 600 }),
      put: () => ({ revision: 2 }),
      list: () => ({ items }),
      lock: ({ token }) => {
        if (!token) return { ...refusal("lock_pending"), token: 2 };
        return op === "lock" ? wait() : refusal("too_large");
      },
      changes: wait,
    });
    const hasWaited = () => node.got(op).some((request) => request.wait);
    const client = await clientOf(t, node);
    // The time must last for the steps before the wait, however slow the machine is.
    let error;
    for (let timeoutMs = 500; !hasWaited() || (!isBusy && client.state === "connected"); timeoutMs *= 2)
      error = await client.lock("/l", assert.fail, { timeoutMs }).catch((error) => error);
    assert.deepEqual([error.code, error.isBusy, error.mayHaveApplied], ["timeout", isBusy, false]);
  });
}

test("disposing ends a watch, a lease and the client", async (t) => {
  const node = await scriptedNode(t, {
    grant_lease: () => ({ lease: 7, ttl: 600 }),
    revoke_lease: () => refusal("permission_denied"),
    list: () => null,
  });
  const client = await clientOf(t, node);
  const [lease, watch] = [await client.lease(), client.watch("/")];
  const waiting = watch.next();
  for (const each of [watch, lease]) await each[Symbol.asyncDispose]();
  assert.deepEqual([(await waiting).done, lease.signal.aborted], [true, true]);
  await until(() => node.got("revoke_lease").length);
  await client[Symbol.asyncDispose]();
  await assert.rejects(client.get("/k"), { code: "closed" });
});
