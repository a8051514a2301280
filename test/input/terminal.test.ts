/** Control and bidirectional characters are escaped on a terminal, and left alone in a pipe. */

import { expect, test } from "bun:test";
import { LiveBlock } from "../../src/cmd/cli/live-block.ts";
import { formatTable } from "../../src/cmd/cli/table.ts";
import { BINARY, cairn } from "../cli/run-cairn.ts";
import { until } from "../cluster/eventually.ts";

const RAW = "a\u001b[31mb\u009bc\u202ed\re\u0007\u007f";
const ESCAPED = "a\\u001b[31mb\\u009bc\\u202ed\\u000de\\u0007\\u007f";

/** Everything that the terminal received, up to and including `last`. */
async function onTerminal(words: readonly string[], last: string): Promise<string> {
  const parts: Uint8Array[] = [];
  const shown = (): string => Buffer.concat(parts).toString();
  const child = Bun.spawn([BINARY, ...words], {
    terminal: { data: (_terminal, part) => void parts.push(part.slice()) },
  });
  await child.exited;
  await until(() => shown().includes(last));
  child.terminal?.close();
  return shown();
}

/** A node on which every key has this value. */
const serving = (value: string | Buffer): Bun.Server<undefined> =>
  Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: ({ url }) =>
      new Response(url.endsWith("/health") ? "{}" : value, {
        headers: { "x-cairn-read-version": "1" },
      }),
  });

test("a value is escaped on a terminal and exact in a pipe", async () => {
  await using node = serving(`${RAW}\té\n.`);
  const words = ["kv", "get", "k", "--cluster", node.url.origin];
  expect(await onTerminal(words, ".")).toBe(`${ESCAPED}\té\r\n.`);
  expect((await cairn(words)).stdout).toBe(`${RAW}\té\n.`);
});

test("a value that ends within a character is shown to its end", async () => {
  await using node = serving(Buffer.from([0x61, 0xc3]));
  const words = ["kv", "get", "k", "--cluster", node.url.origin];
  expect(await onTerminal(words, "\ufffd")).toBe("a\ufffd");
});

test("JSON on a terminal is escaped and keeps its value", async () => {
  await using node = serving(RAW);
  const shown = await onTerminal(["kv", "get", "k", "--json", "--cluster", node.url.origin], "}");
  expect(shown.trim()).toMatch(/^[ -~]+$/);
  expect(JSON.parse(shown).value).toBe(RAW);
});

test("an error is escaped wherever stderr goes", async () => {
  const words = ["log", "verify", RAW];
  expect(await onTerminal(words, "hint")).toContain(ESCAPED);
  expect((await cairn(words)).stderr).toContain(ESCAPED);
});

test("a cell cannot add a row to a table, and columns stay aligned", () => {
  const rows = [
    ["a\nb", 1],
    ["c", 2],
  ];
  expect(formatTable(rows)).toBe("a\\u000ab  1\nc         2");
});

test("a live block keeps colours and escapes everything else", () => {
  let shown = "";
  const block = new LiveBlock({ isTTY: true, write: (text) => (shown += text) });
  block.show(["\u001b[32mok\u001b[0m \u001b[2J\u202e"]);
  block.say(RAW);
  expect(shown).toContain("\u001b[32mok\u001b[0m \\u001b[2J\\u202e\n");
  expect(shown).toContain(ESCAPED);
});
