// The package must neither abort a process nor keep it from exiting.

import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { scriptedNode } from "./helpers.mjs";

/** Rejects unless the program exits with 0. */
function runProgram(program) {
  const node = [process.execPath, "--expose-gc", "--input-type=module", "--eval", program];
  const options = { cwd: new URL(".", import.meta.url), timeout: 90_000, killSignal: "SIGKILL" };
  return promisify(execFile)("sh", ["-c", 'ulimit -c 0; ulimit -n 256; exec "$@"', "sh", ...node], options);
}

test("a process exits after close, whenever garbage is collected", async (t) => {
  const { endpoints } = await scriptedNode(t);
  await runProgram(`
    import { connect } from "assentd";
    import { context } from "zeromq";
    context.maxSockets = 1; // the program's own context, which the package must not need
    const client = await connect({ endpoints: "${endpoints}", keys: "" });
    await client.put("/k", "");
    await client.close();
    gc();`);
});

test("a worker may end right after close", async (t) => {
  const { endpoints } = await scriptedNode(t);
  const job = `
    import("assentd").then(async ({ connect }) => {
      const client = await connect({ endpoints: "${endpoints}", keys: "" });
      await client.put("/k", "");
      await client.close();
      process.exit();
    })`;
  await runProgram(`
    import { once } from "node:events";
    import { Worker } from "node:worker_threads";
    for (let n = 0; n < 5; n++) await once(new Worker(${JSON.stringify(job)}, { eval: true, execArgv: [] }), "exit");`);
});

test("a process exits after it was short of descriptors for a new connection", async (t) => {
  const { endpoints } = await scriptedNode(t);
  await runProgram(`
    import { closeSync, openSync } from "node:fs";
    import { setTimeout as sleep } from "node:timers/promises";
    import { connect } from "assentd";
    for (const free of [1, 2, 3]) {
      const [client, files] = [await connect({ endpoints: "${endpoints}", keys: "" }), []];
      try {
        while (true) files.push(openSync("/dev/null"));
      } catch {}
      for (const file of files.splice(0, free)) closeSync(file);
      const put = client.put("/k", "");
      await sleep(200);
      for (const file of files) closeSync(file);
      await put;
      await client.close();
    }`);
});
