/**
 * The wrapper around every command: what goes to which stream, which status it ends with, what signals do.
 */

import { expect, test } from "bun:test";
import { join } from "node:path";
import { formatEnd } from "../cli/transcript.ts";
import { until } from "../cluster/eventually.ts";

const TOY = [process.execPath, join(import.meta.dir, "toy-cairn.ts")];

function start(line: string, env: Record<string, string> = {}) {
  return Bun.spawn([...TOY, ...line.split(" ")], {
    env: { PATH: process.env["PATH"] ?? "", ...env },
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
}

async function run(line: string, env: Record<string, string> = {}): Promise<string[]> {
  const child = start(line, env);
  const [stdout, stderr, status] = await Promise.all([
    child.stdout.text(),
    child.stderr.text(),
    child.exited,
  ]);
  return formatEnd({ stdout, stderr, status });
}

test("a list prints one JSON object per line, or text", async () => {
  expect(await run("rows --json")).toEqual(['{"a":1}', '{"a":2}']);
  expect(await run("rows")).toEqual(["a 1", "a 2"]);
});

test("the process exits as soon as its command is done", async () => {
  const startMs = performance.now();
  await run("check");
  expect(performance.now() - startMs).toBeLessThan(5_000); // for which a timer left running would keep it
});

test("notes go to stderr, and a command may end with a status of its own", async () => {
  expect(await run("check")).toEqual(["differs", "! looking", "= 8"]);
  expect(await run("check --json")).toEqual(['{"equal":false}', "! looking", "= 8"]);
});

test("an error prints code, detail and hint, and exits with the status from the table", async () => {
  const [error, hint] = [
    "! error[STORE_FULL]: store/ has 1 MiB free, wants 5 MiB",
    "! hint: free some disk space or inodes (on a node, `cairn doctor` says how); accepted data is kept, and reads still work",
  ];
  expect(await run("refuse")).toEqual(["half", error, hint, "= 6"]);
  const json =
    '{"error":{"code":"STORE_FULL","message":"store/ has 1 MiB free, wants 5 MiB","hint":"free some disk space or inodes (on a node, `cairn doctor` says how); accepted data is kept, and reads still work","exit":6,"retryable":true}}';
  expect(await run("refuse --json")).toEqual(['{"half":true}', json, error, hint, "= 6"]);
});

test("an unexpected error is one line, with a stack only on request", async () => {
  const quiet = await run("break");
  expect(quiet).toEqual([
    "! error[FAILED]: TypeError: one line; and another",
    "! hint: set CAIRN_TRACE=1 to print a stack trace",
    "= 1",
  ]);
  expect((await run("break", { CAIRN_TRACE: "1" })).join("\n")).toContain("toy-cairn.ts");
});

test("an unhandled rejection ends the process like any other error", async () => {
  expect(await run("stray")).toEqual([
    "ready",
    "! error[STORE_FULL]: nobody waits for it",
    "! hint: free some disk space or inodes (on a node, `cairn doctor` says how); accepted data is kept, and reads still work",
    "= 6",
  ]);
});

test("without a terminal, the plan is shown and the error names --yes", async () => {
  expect(await run("destroy")).toEqual([
    "! removes everything",
    "! error[NEEDS_ANSWER]: cannot prompt: stdin or stderr is not a terminal; review the plan above, then pass --yes",
    "! hint: pass --yes to confirm without a prompt",
    "= 2",
  ]);
  expect(await run("destroy --yes --json")).toEqual(['{"gone":true}', "! removes everything"]);
});

for (const [answer, keys, status] of [
  ["yes", "y", 0],
  ["no", "n", 1],
  ["Ctrl-C", "\x03", 130],
] as const) {
  test(`a question that is answered by ${answer} ends with ${status}`, async () => {
    let shown = "";
    const data = (_: unknown, bytes: Uint8Array): void => {
      shown += new TextDecoder().decode(bytes);
    };
    const child = Bun.spawn([...TOY, "destroy"], {
      env: { ...process.env, TERM: "xterm" },
      terminal: { cols: 100, rows: 30, data },
    });
    await until(
      () => shown.includes("Continue?"),
      () => shown,
    );
    child.terminal?.write(keys);
    expect(await child.exited).toBe(status);
    if (status === 0)
      await until(
        () => shown.includes("done"), // what it wrote may be read behind its end
        () => shown,
      );
    else expect(shown).not.toContain("done");
    child.terminal?.close();
  });
}

test("the common options reach every command, the cluster also from the environment", async () => {
  expect(await run("context --json")).toEqual(['{"json":true,"timeoutMs":10000,"yes":false}']);
  expect(await run("context --json --timeout 1.5s --yes", { CAIRN_CLUSTER: "a" })).toEqual([
    '{"json":true,"cluster":"a","timeoutMs":1500,"yes":true}',
  ]);
  expect(await run("context --json --cluster b", { CAIRN_CLUSTER: "a" })).toEqual([
    '{"json":true,"cluster":"b","timeoutMs":10000,"yes":false}',
  ]);
});

for (const [signal, status] of [
  ["SIGINT", 130],
  ["SIGTERM", 143],
] as const) {
  test(`${signal} lets a command that handles it finish`, async () => {
    const child = start("serve");
    const reader = child.stdout.pipeThrough(new TextDecoderStream()).getReader();
    expect((await reader.read()).value).toBe("ready\n");
    child.kill(signal);
    expect((await reader.read()).value).toBe("stopped\n");
    expect(await child.exited).toBe(status);
  });

  test(`${signal} ends a command that does not`, async () => {
    const child = start("hang");
    const reader = child.stdout.pipeThrough(new TextDecoderStream()).getReader();
    expect((await reader.read()).value).toBe("ready\n");
    child.kill(signal);
    expect(await child.exited).toBe(status);
  });
}
