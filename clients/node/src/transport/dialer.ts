// Connects sockets to one endpoint: tries each address and key in turn, and finds out why none works.

import { lookup } from "node:dns/promises";
import { connect } from "node:net";
import { Context, Dealer } from "zeromq";
import { AssentError } from "../errors.js";
import { ignore, onAbort } from "../signals.js";
import { type Address, addressOf, type Keys, readKeys } from "./settings.js";

/** A rotation has up to three keys, and itself breaks a handshake or two. */
const REFUSALS_TO_BE_SURE = 7;
const UNKNOWN_KEY = 400;
const SOCKET_OPTIONS = {
  context: new Context({ blocky: false, maxSockets: 32_768 }),
  linger: 0,
  sendTimeout: 0, // otherwise a send can be pending, and the next one throws
  sendHighWaterMark: 0, // the link bounds both directions
  receiveHighWaterMark: 0,
  reconnectInterval: 2 ** 30, // a socket has one connection, so no old request reaches a restarted node
  connectTimeout: 5000,
  handshakeInterval: 0, // the link judges silence
  tcpMaxRetransmitTimeout: 10_000,
  tcpKeepalive: 1,
  tcpKeepaliveIdle: 5,
  tcpKeepaliveInterval: 5,
};

export class Dialer {
  #addressTurn = 0;
  #keyTurn = 0;
  #refusals = 0;

  constructor(
    readonly endpoint: string,
    private keys: Keys | undefined,
  ) {}

  /** Hands over a socket after its handshake. Returns or throws when the connection has ended. */
  async run(signal: AbortSignal, onOpen: (socket: Dealer) => void): Promise<void> {
    const [addressTurn, keyTurn] = [this.#addressTurn, this.#keyTurn];
    const address = await this.#resolve();
    if (signal.aborted) return;
    const end = await this.#connect(address, keyTurn, signal, onOpen);
    if (end === "hung_up" && (await speaksZeroMQ(address, signal))) {
      this.#keyTurn = keyTurn + 1;
      this.#readKeysAgain();
      if (++this.#refusals >= REFUSALS_TO_BE_SURE) throw this.#refusal();
    } else {
      this.#refusals = 0;
      if (end !== "opened") this.#addressTurn = addressTurn + 1;
    }
  }

  /** ZeroMQ would look a name up in the one thread that serves all sockets, and try only one address. */
  async #resolve(): Promise<Address> {
    const address = addressOf(this.endpoint) as Address;
    if ("path" in address) return address;
    const found = (await lookup(address.host, { all: true })).map((each) => each.address).sort();
    return { host: found[this.#addressTurn % found.length] ?? address.host, port: address.port };
  }

  async #connect(address: Address, keyTurn: number, signal: AbortSignal, onOpen: (socket: Dealer) => void) {
    const socket = new Dealer({ ...SOCKET_OPTIONS }); // a copy, because zeromq deletes `context` from it
    const stopListening = onAbort(signal, () => socket.close());
    let end: "unreached" | "hung_up" | "opened" = "unreached";
    try {
      if (this.keys) {
        socket.curveServerKey = this.keys.cluster_keys[keyTurn % this.keys.cluster_keys.length] ?? null;
        socket.curvePublicKey = this.keys.public;
        socket.curveSecretKey = this.keys.secret;
      }
      const { events } = socket;
      socket.ipv6 = "host" in address && address.host.includes(":");
      if ("path" in address) socket.connect(this.endpoint);
      else socket.connect(`tcp://${socket.ipv6 ? `[${address.host}]` : address.host}:${address.port}`);
      // Reads to the last event, which frees the observer's own sockets.
      for await (const event of events) {
        if (socket.closed) continue;
        if (event.type === "handshake") {
          end = "opened";
          this.#refusals = 0;
          onOpen(socket);
        } else if (event.type === "handshake:error:auth" && event.error.status !== UNKNOWN_KEY) {
          socket.close(); // the node cannot judge keys yet
        } else if (event.type === "disconnect" || event.type === "connect:retry") {
          if (event.type === "disconnect" && end !== "opened") end = "hung_up";
          socket.close();
        }
      }
      return end;
    } finally {
      stopListening();
      socket.close();
    }
  }

  #readKeysAgain(): void {
    try {
      this.keys &&= readKeys(this.keys.path);
    } catch {
      // Somebody may be replacing the file. The next refusal reads it again.
    }
  }

  #refusal(): AssentError {
    const advice = this.keys
      ? `refuses ${this.keys.path}. Use a current key file, or none if the cluster is not encrypted, and a client port`
      : "refuses this client. Name a key file in ASSENT_KEYS or the option keys, and check that this is a client port";
    return new AssentError("keys_refused", `${this.endpoint} ${advice}`);
  }
}

/** A node hangs up on a wrong key. So does a proxy whose node is down, but without ZeroMQ's greeting. */
function speaksZeroMQ(address: Address, signal: AbortSignal): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(address).on("error", ignore);
    onAbort(signal, () => socket.destroy());
    socket.on("close", () => resolve(false));
    socket.on("data", (greeting) => {
      resolve(greeting[0] === 0xff);
      socket.destroy();
    });
  });
}
