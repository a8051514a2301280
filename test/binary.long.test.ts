/**
 * The compiled binary: hostile values, pipes that close, folders with files it must not read. Runs
 * dist/cairn as `npm test` built it.
 */

import { describe, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { registry } from "../src/cmd/registry.ts";
import { BINARY, cairn, emptyFolder, shell } from "./cli/run-cairn.ts";
import { formatEnd, playTranscript } from "./cli/transcript.ts";
import { until } from "./cluster/eventually.ts";
import { hostileWords } from "./cmd/hostile-words.ts";

test("a transcript that differs is detected", async () => {
  await using folder = await emptyFolder();
  expect(await playTranscript("$ echo a; echo; echo b >&2; exit 3\nb\n", folder.path)).toBe(
    "$ echo a; echo; echo b >&2; exit 3\na\n.\n! b\n= 3\n",
  );
  expect(await playTranscript("$ echo a1b\na…b\n", folder.path)).toBe("$ echo a1b\na…b\n");
});

describe("hostile values reach the command as they were typed", () => {
  for (const value of hostileWords)
    test(JSON.stringify(value), async () => {
      const option = await cairn(["explain", `--timeout=${value}`, "--json"]);
      expect(JSON.parse(option.stdout).error.message).toBe(
        `--timeout is ${JSON.stringify(value)}, expected a duration such as 500ms, 10s or 1h30m`,
      );
      const argument = await cairn(["explain", "--json", "--", value]);
      expect(JSON.parse(argument.stdout).error.message).toStartWith(
        `unknown error code ${JSON.stringify(value)}`,
      );
      expect([option.status, argument.status]).toEqual([2, 3]);
    });
});

describe("stdout", () => {
  test("is the same bytes on a terminal and in a pipe", async () => {
    const piped = await cairn(["explain", "--json"]);
    const pieces: Uint8Array[] = [];
    const shown = (): string => Buffer.concat(pieces).toString();
    const child = Bun.spawn([BINARY, "explain", "--json"], {
      terminal: { cols: 80, rows: 24, data: (_, bytes) => void pieces.push(bytes.slice()) },
    });
    await child.exited;
    await until(() => shown().length >= piped.stdout.length + piped.stdout.split("\n").length - 1);
    child.terminal?.close();
    expect(shown().replaceAll("\r\n", "\n")).toBe(piped.stdout);
  });

  test("loses nothing in a slow pipe", async () => {
    const whole = await cairn(["explain", "--json"]);
    const slow = await shell("cairn explain --json | { sleep 0.3; cat; }");
    expect(slow.stdout).toBe(whole.stdout);
    expect(whole.stdout.endsWith("}\n")).toBeTrue();
  });

  test("keeps its settings for the next process that writes to it", async () => {
    const { stdout, stderr } = await shell(
      "{ cairn --version; head -c 1000000 /dev/zero; } | { sleep 0.5; tail -c +1 | tr -d '[:print:]\\n' | wc -c; }",
    );
    expect([stdout.trim(), stderr]).toEqual(["1000000", ""]);
  });

  test("ends the command quietly when its reader closes it", async () => {
    for (let i = 0; i < 5; i++)
      expect(formatEnd(await shell("cairn explain --json | head -n 0; echo $PIPESTATUS"))).toEqual([
        "0",
      ]);
  });

  test("causes no crash if it was never open", async () =>
    expect(formatEnd(await shell("cairn --version >&-; echo $?"))).toEqual(["0"]));

  test("on a full disk is an error", async () => {
    const { stderr, status } = await shell("cairn explain --json > /dev/full");
    expect(status).toBe(1);
    expect(stderr).toContain("ENOSPC");
  });
});

describe("the working directory", () => {
  test("may be empty, and stays so", async () => {
    await using folder = await emptyFolder();
    for (const words of [["--version"], ["help"], ["explain"]])
      expect((await cairn(words, { folder: folder.path })).status).toBe(0);
    expect(await readdir(folder.path)).toEqual([]);
  });

  test("is not searched for .env or bunfig.toml", async () => {
    await using folder = await emptyFolder();
    writeFileSync(join(folder.path, ".env"), "CAIRN_TRACE=1\n");
    writeFileSync(join(folder.path, "bunfig.toml"), 'preload = ["./preload.ts"]\n');
    writeFileSync(
      join(folder.path, "preload.ts"),
      'require("node:fs").writeFileSync("touched", "");\n',
    );
    const { stderr } = await cairn(["explain", "NOPE"], { folder: folder.path });
    expect(stderr.split("\n").length).toBe(3); // error, hint, LF: no stack
    expect((await readdir(folder.path)).sort()).toEqual([".env", "bunfig.toml", "preload.ts"]);
    expect(
      (await cairn(["explain", "NOPE"], { env: { CAIRN_TRACE: "1" } })).stderr.split("\n").length,
    ).toBeGreaterThan(3); // the variable does matter
  });
});

test("a command that opens no store needs no temporary folder", async () => {
  const env = { TMPDIR: "/nonexistent", BUN_TMPDIR: "/nonexistent" };
  for (const words of [
    ["--version"],
    ["help"],
    ["explain", "STORE_FULL"],
    ...registry.map(({ name }) => [...name.split(" "), "--help"]),
  ])
    expect({ words, ...(await cairn(words, { env, folder: "/" })) }).toMatchObject({
      words,
      status: 0,
      stderr: "",
    });
});

// The runtime then loads the store's addon from memory. The mishaps have a folder that is mounted noexec.
test.each([
  ["missing", "/nonexistent"],
  ["a file", BINARY],
])("a node stores a key although the temporary folder is %s", async (_, temporary) => {
  await using folder = await emptyFolder();
  const words = ["up", "--nodes", "1", "--data", join(folder.path, "data")];
  const { stdout, status } = await cairn(
    [...words, "--run", "cairn kv put k kept; cairn kv get k"],
    {
      env: { TMPDIR: temporary, BUN_TMPDIR: temporary },
    },
  );
  expect(status).toBe(0);
  expect(stdout).toContain("kept");
});

test("a node starts although the addon that an earlier start has unpacked is damaged", async () => {
  await using folder = await emptyFolder();
  const options = { folder: folder.path, env: { BUN_TMPDIR: folder.path } };
  const up = ["up", "--nodes", "1", "--no-merge", "--data", "data", "--run", "true"];
  expect((await cairn(up, options)).status).toBe(0);
  const addons = (await readdir(folder.path)).filter((name) => name.endsWith(".node"));
  expect(addons).toHaveLength(1);
  const path = join(folder.path, addons[0]!);
  writeFileSync(path, new Uint8Array(Bun.file(path).size));
  expect(await cairn(up, options)).toMatchObject({ status: 0 });
}, 60_000);

test("an unusable system library is named, and the temporary directory is not blamed", async () => {
  await using folder = await emptyFolder();
  const node = join(folder.path, "node");
  expect((await cairn(["node", "init", "--dir", node])).status).toBe(0);
  writeFileSync(join(folder.path, "libstdc++.so.6"), "");
  const { stdout, status } = await cairn(["node", "run", "--dir", node, "--json"], {
    env: { LD_LIBRARY_PATH: folder.path },
  });
  expect(status).toBe(1);
  expect(JSON.parse(stdout).error).toMatchObject({
    code: "LIBRARY_MISSING",
    message: expect.stringContaining("needs libstdc++.so.6"),
  });
});
