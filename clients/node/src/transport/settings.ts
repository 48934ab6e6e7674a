// Finds the endpoints and keys of a client, in the same order as the Python client.

import { constants, readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { parse } from "smol-toml";
import { demand } from "../checks.js";
import { AssentError } from "../errors.js";
import type { ConnectOptions } from "../types.js";

const LOCAL_CLUSTER = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003";

export type Address = { host: string; port: number } | { path: string };

export interface Keys {
  path: string;
  public: string;
  secret: string;
  cluster_keys: string[];
  endpoints?: string[];
}

export function addressOf(endpoint: string): Address | undefined {
  if (/^ipc:\/\/./.test(endpoint)) return { path: endpoint.slice("ipc://".length) };
  const [, literal, name, digits] = /^tcp:\/\/(?:\[([\da-fA-F:.]+)\]|([\w.-]+)):(\d+)$/.exec(endpoint) ?? [];
  const [host, port] = [literal ?? name, Number(digits)];
  return host && port >= 1 && port <= 65535 ? { host, port } : undefined;
}

export function readKeys(path: string): Keys {
  const isKey = (key: unknown) => typeof key === "string" && /^[\da-zA-Z.:+=^!/*?&<>()[\]{}@%$#-]{40}$/.test(key);
  let problem = "is not the key file of a client";
  let isPublic = false;
  try {
    const keys = { ...parse(readFileSync(path, "utf8")), path } as Keys;
    if (process.platform !== "win32" && statSync(path).mode & constants.S_IROTH) isPublic = true;
    else if (keys.cluster_keys.length && [keys.public, keys.secret, ...keys.cluster_keys].every(isKey)) return keys;
  } catch (error) {
    // The parser's own message would quote the secret.
    const { code } = error as NodeJS.ErrnoException;
    if (code) problem = `cannot be read (${code})`;
  }
  if (isPublic) throw new AssentError("keys_unusable", `every user can read ${path}. Forbid that with chmod o-r`);
  throw new AssentError("keys_unusable", `${path} ${problem}. Name root.key, or a file from \`assent user add\``);
}

/** The file in which the pytest plugin names the running test's cluster, and then the usual ones. */
function readTestFile(path: string | undefined): string[] {
  try {
    return path ? readFileSync(path, "utf8").split("\n") : [];
  } catch {
    return []; // between tests
  }
}

export interface Settings {
  endpoints: string[];
  keys: Keys | undefined;
  /** Throws if a write would reach the usual cluster during a test with the plugin's fixtures. */
  guardWrite?: () => void;
}

export function readSettings(options: ConnectOptions): Settings {
  const path = options.endpoints === undefined ? process.env.PYTEST_ASSENT_FILE : undefined;
  const [ofTest, ...usual] = readTestFile(path);
  const isUsual = usual.includes(process.env.ASSENT_ENDPOINTS ?? "");
  if (ofTest && isUsual && options.keys === undefined) return settingsOf({ endpoints: ofTest, keys: "" });
  const settings = settingsOf(options);
  if (!path || (usual.length && !isUsual)) return settings;
  const guardWrite = () => {
    const [own] = readTestFile(path);
    if (own === undefined || settings.endpoints.some((each) => own.split(",").includes(each))) return;
    const found = `the running test uses assent_cluster, but this client would write to ${settings.endpoints}`;
    throw new AssentError("bad_request", `${found}. Set assent_set_endpoints for pytest, or pass endpoints`);
  };
  return { ...settings, guardWrite };
}

function settingsOf(options: ConnectOptions): Settings {
  const path = options.keys ?? process.env.ASSENT_KEYS ?? "";
  demand(typeof path === "string" && !path.includes("\n"), "keys must be the path of a key file");
  const keys = path ? readKeys(resolve(path)) : undefined;
  const given = options.endpoints ?? (process.env.ASSENT_ENDPOINTS || String(keys?.endpoints ?? "") || LOCAL_CLUSTER);
  const texts = typeof given === "string" ? given.split(",").filter((each) => each.trim()) : given;
  demand(Array.isArray(texts) && texts.length, "endpoints must name at least one node");
  const endpoints = texts.map((each) => {
    const text = String(each).trim();
    const endpoint = text.includes("://") ? text : `tcp://${text}`;
    demand(addressOf(endpoint), `the endpoint ${text} must be tcp://host:port or ipc://path`);
    return endpoint;
  });
  return { endpoints, keys };
}
