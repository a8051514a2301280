/** What `cairn kv` refuses to write: nothing at all from a stdin that is closed, and words that are no text. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { escapeCell, parseEscapedKey } from "../../src/engine/client/kv.ts";
import { COMPILED } from "../node/up-bench.ts";

/** No node is asked: nothing listens there. */
const NOWHERE = "--cluster http://127.0.0.1:1 --timeout 200ms";

function said(line: string): [number, string] {
  const { exitCode, stderr } = Bun.spawnSync([
    "/bin/sh",
    "-c",
    line.replaceAll("cairn", '"$0"'),
    ...COMPILED,
  ]);
  return [exitCode, stderr.toString().split("\n")[0] ?? ""];
}

test("an import knows a snapshot of etcd by its first page", () => {
  const stdin = Buffer.alloc(4_096);
  stdin.write("0400000000000000edda0ced0200000000100000", 8, "hex");
  const ran = Bun.spawnSync([...COMPILED, "kv", "import", ...NOWHERE.split(" ")], { stdin });
  expect([ran.exitCode, ran.stderr.toString()]).toEqual([
    2,
    expect.stringMatching(/stdin is a snapshot of etcd.*\nhint: .*--from-snapshot FILE/),
  ]);
});

test("a prefix that is empty, as from a variable that is not set, does not replace the whole store", () => {
  const refusals = [
    [`kv import --from-snapshot keys.db --prefix '' --yes`, "--prefix is empty"],
    ["backup restore backups --only kv: --yes", "expected kv:PREFIX, kv for all keys"],
  ];
  for (const [words, reason] of refusals)
    expect(said(`cairn ${words} ${NOWHERE}`)).toEqual([2, expect.stringContaining(reason)]);
});

test("a named pipe is refused as a snapshot, without a wait for its writer", () => {
  const line = `d=$(mktemp -d); mkfifo $d/keys.db; cairn kv import --from-snapshot $d/keys.db ${NOWHERE}; s=$?; rm -r $d; exit $s`;
  expect(said(line)).toEqual([2, expect.stringContaining("regular file")]);
});

test("a closed or empty stdin is refused as a value; an empty value must be explicit", () => {
  for (const from of ["< /dev/null", "<&-"])
    expect(said(`cairn kv put k ${NOWHERE} ${from}`)).toEqual([
      2,
      "error[USAGE]: no value is given, and stdin is closed or empty; to write an empty value, pass ''",
    ]);
  expect(said(`cairn kv put k '' ${NOWHERE}`)).toEqual([
    6,
    expect.stringContaining("error[UNAVAILABLE]"),
  ]);
});

test("a stdin longer than the largest value is not read to its end", () => {
  expect(said(`yes | cairn kv put k ${NOWHERE}`)).toEqual([
    2,
    expect.stringContaining("error[HTTP_BODY_TOO_LARGE]"),
  ]);
});

test("a key as a list prints it is accepted as input, whatever bytes it has", async () => {
  await fc.assert(
    fc.property(
      fc.oneof(fc.uint8Array({ maxLength: 12 }), fc.string({ unit: "binary" }).map(utf8)),
      (key) => {
        const text = textOf(key);
        expect(
          parseEscapedKey(
            text === null ? escapeCell(undefined, key.toBase64()) : escapeCell(text, undefined),
          ),
        ).toEqual(new Uint8Array(key));
      },
    ),
    { examples: [[utf8("a\ufffd")]] },
  );
  for (const none of ["base64:x", "a\\q", "a\\", "a\ufffd"])
    expect(() => parseEscapedKey(none)).toThrow(JSON.stringify(none));
});

function textOf(bytes: Uint8Array): string | null {
  try {
    return fromUtf8(bytes);
  } catch {
    return null;
  }
}

test("bytes that are not UTF-8 do not become another key or value", () => {
  const odd = `"$(printf '\\377')"`;
  for (const words of [
    `put ${odd} v`,
    `get ${odd}`,
    `delete ${odd}`,
    `put k ${odd}`,
    `put k v --if-value ${odd}`,
    `list ${odd}`,
    `list --after ${odd}`,
    `watch ${odd}`,
  ])
    expect([words, ...said(`cairn kv ${words} ${NOWHERE}`)]).toEqual([
      words,
      2,
      expect.stringContaining("is not UTF-8"),
    ]);
});

test("a key that URL normalisation would drop is refused, since the URL would name all keys", () => {
  for (const words of ["get .", "put .. v", "delete ."])
    expect([words, ...said(`cairn kv ${words} ${NOWHERE}`)]).toEqual([
      words,
      2,
      expect.stringContaining("cannot be part of a URL"),
    ]);
});
