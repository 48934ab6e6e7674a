// One address for all nodes: a relay sends new connections to its present target, and leaves old ones alone.

import assert from "node:assert/strict";
import { test } from "node:test";
import { once } from "node:events";
import { createServer } from "node:net";
import { Dialer } from "../dist/transport/dialer.js";
import { clientOf, next, range, refusal, scriptedNode, startRelay, until } from "./helpers.mjs";

const FAULTS = {
  "is silent": { status: () => null, other: null },
  "is removed": { status: (status) => status, other: refusal("not_member", true) },
  "is cut off": { status: (status) => ({ ...status, leader: null }), other: refusal("no_leader", true) },
};
const EVENT = { events: [{ type: "put", key: "/k", value: "new" }] };

/** Returns a relay whose first node fails at `fail()`. From then on, new connections reach the second. */
async function twoNodes(t, fault) {
  let isFaulty = false;
  const answer = (fields) => () => (isFaulty ? fault.other : fields);
  const first = await scriptedNode(t, {
    status: () => (isFaulty ? fault.status(first.status) : first.status),
    grant_lease: answer({ lease: 7, ttl: 600 }),
    revoke_lease: answer({}),
    put: answer({}),
    changes: answer({ events: [] }),
  });
  const second = await scriptedNode(t, { changes: () => EVENT });
  second.status.node = "n2";
  const relay = await startRelay(t, first.endpoints[0]);
  const fail = () => {
    [isFaulty, relay.target] = [true, second.endpoints[0]];
  };
  return { first, second, relay, fail };
}

for (const [name, fault] of Object.entries(FAULTS)) {
  test(`a write, a watch and a lease leave a node that ${name}, and the write keeps its sequence`, async (t) => {
    const { first, second, relay, fail } = await twoNodes(t, fault);
    const client = await clientOf(t, relay);
    const lease = await client.lease();
    await client.put("/k", "");
    const event = next(client.watch("/", { afterRevision: 1 }));
    await until(() => first.got("changes").length);
    fail();
    const [{ value }] = await Promise.all([event, client.put("/k", ""), lease.revoke()]);
    assert.equal(value, "new");
    assert.equal(second.got("put")[0].sequence, first.got("put")[0].sequence + 1);
    assert.equal(second.got("revoke_lease")[0].lease, lease.id);
    await client.close();
  });
}

test("a node that is only overloaded keeps its connections", async (t) => {
  const fault = { status: (status) => status, other: refusal("overloaded", true) };
  const { first, second, relay, fail } = await twoNodes(t, fault);
  const client = await clientOf(t, relay);
  await client.put("/k", "");
  fail();
  client.put("/k", "").catch(() => {});
  await until(() => first.got("put").length > 12 || second.got("put").length);
  assert.deepEqual(second.got("put"), []);
  await client.close();
});

test("a full node, which hangs up late, is not taken for wrong keys", async (t) => {
  const sockets = [];
  const full = createServer((socket) => {
    sockets.push(socket.on("error", () => {}));
    socket.write(Uint8Array.of(0xff));
    socket.once("data", () => setTimeout(() => socket.destroy(), 2000));
  });
  await once(full.listen(0, "127.0.0.1"), "listening");
  t.after(() => full.close() && sockets.map((socket) => socket.destroy()));
  // The seventh refusal would throw. One after the other, as a client dials, they would take 15 s.
  const dialer = new Dialer(`tcp://127.0.0.1:${full.address().port}`, undefined, new Set());
  await Promise.all(range(8).map(() => dialer.run(new AbortController().signal, assert.fail)));
  assert.equal(sockets.length, 16, "each hang-up is followed by a look at the greeting");
});
