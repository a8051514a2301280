/** What `log add` takes from files as people save them, and what it says about them. */
import { describe, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { type EntryFormat, readEntries } from "../../src/cmd/log/entries.ts";
import { transcodeToUtf8 } from "../../src/cmd/log/text-input.ts";
import { emptyFolder } from "../cli/run-cairn.ts";

const latin1 = (text: string): Buffer => Buffer.from(text, "latin1");
const utf16le = (text: string): Buffer => Buffer.from(text, "utf16le");
const utf16be = (text: string): Buffer => utf16le(text).swap16();

/** Entries are given as Latin-1, which shows every byte. */
async function read(
  form: EntryFormat,
  content: string | Buffer,
): Promise<{ entries: string[]; notes: string[] }> {
  await using folder = await emptyFolder();
  const file = join(folder.path, "f");
  writeFileSync(file, content);
  const notes: string[] = [];
  const found = await Array.fromAsync(
    readEntries([file], form, (note) => notes.push(note.replace(file, "f"))),
  );
  const entries = found.flatMap((each) =>
    each === null ? [] : Buffer.from(each).toString("latin1"),
  );
  return { entries, notes };
}

describe("--lines", () => {
  const TEXT = "one\r\ntwö\r\n";
  test.each([
    ["UTF-8", Buffer.from(TEXT), []],
    ["UTF-8 with a mark", Buffer.from(`\ufeff${TEXT}`), ["f: skipped the byte order mark"]],
    ["UTF-16LE", utf16le(`\ufeff${TEXT}`), ["f: converting from UTF-16LE to UTF-8"]],
    ["UTF-16BE", utf16be(`\ufeff${TEXT}`), ["f: converting from UTF-16BE to UTF-8"]],
  ])("%s gives the same entries", async (_name, content, notes) => {
    expect(await read("lines", content)).toEqual({ entries: ["one", "tw\xc3\xb6"], notes });
  });

  test("a mark and a character may be split between reads", async () => {
    async function* bytes(): AsyncGenerator<Uint8Array> {
      for (const byte of utf16le("\ufeff😀\n")) yield Uint8Array.of(byte);
    }
    const parts = await Array.fromAsync(
      transcodeToUtf8({ name: "f", bytes: bytes(), logLine() {} }),
    );
    expect(Buffer.concat(parts).toString()).toBe("😀\n");
  });

  test.each([
    ["UTF-16LE without a mark", utf16le(TEXT), "looks like UTF-16"],
    ["UTF-16BE without a mark", utf16be(TEXT), "looks like UTF-16"],
    ["UTF-32", latin1("\xff\xfe\0\0a\0\0\0\n\0\0\0"), "is UTF-32LE"],
    ["truncated UTF-16", utf16le("\ufeffone").subarray(0, -1), "not valid UTF-16LE"],
    ["a file whose lines end in CR", latin1("one\rtwo\r"), "its lines end in CR"],
  ])("%s is refused", async (_name, content, message) => {
    await expect(read("lines", content)).rejects.toThrow(message);
  });

  test("empty and unusual lines are kept and reported", async () => {
    const lines = ["plain", "", "caf\xe9", "a\rb", "a\0b", "\xef\xbb\xbfjoined", " \t"];
    const { entries, notes } = await read("lines", latin1(lines.join("\n")));
    expect(entries).toEqual(lines);
    expect(notes.map((note) => note.split(",")[0])).toEqual([
      "f line 2: the line is empty",
      "f line 3: the line is not UTF-8",
      "f line 4: the line contains a carriage return",
      "f line 5: the line contains a NUL byte",
      "f line 6: the line starts with a byte order mark",
      "f line 7: the line is blank",
    ]);
  });

  test("after five reports of one kind, the rest are counted", async () => {
    const { notes } = await read("lines", "\n".repeat(1_000));
    expect(notes.slice(5)).toEqual(["f: 1000 empty lines in all"]);
  });
});

test("empty input and empty entries are reported", async () => {
  const nothing = { entries: [], notes: ["f: the input is empty, so there is nothing to add"] };
  expect(await read("lines", "")).toEqual(nothing);
  expect(await read("bundle", "")).toEqual(nothing);
  expect(await read("whole", "")).toEqual({
    entries: [""],
    notes: ["f: the file is empty, and is taken as an empty entry"],
  });
  expect(await read("bundle", "\0\x01a\0\0")).toEqual({
    entries: ["a", ""],
    notes: ["f byte 3: the entry is empty"],
  });
});

test("a whole file keeps its byte order mark", async () => {
  expect(await read("whole", "\ufeffa")).toEqual({ entries: ["\xef\xbb\xbfa"], notes: [] });
});

describe("--pem", () => {
  const [FIRST, SECOND] = [`\x30\x82\x01\x00${"a".repeat(256)}`, "\x30\x01b"];
  const block = (der: string, label = "CERTIFICATE"): string =>
    `-----BEGIN ${label}-----\n${btoa(der)}\n-----END ${label}-----\n`;
  const BOTH = block(FIRST) + block(SECOND);

  test.each<[string, string | Buffer]>([
    ["byte order marks of joined files", `\ufeff${block(FIRST)}\ufeff${block(SECOND)}`],
    ["joined files without a final newline", block(FIRST).trim() + block(SECOND)],
    ["UTF-16", utf16le(`\ufeff${BOTH}`)],
    ["CR line endings", BOTH.replaceAll("\n", "\r")],
    ["everything on one line", BOTH.replaceAll("\n", " ")],
    [
      "the historical labels",
      block(FIRST, "X509 CERTIFICATE") + block(SECOND, "X.509 CERTIFICATE"),
    ],
    [
      "trust settings after the certificates",
      [FIRST, SECOND].map((der) => block(`${der}\x30\x00`, "TRUSTED CERTIFICATE")).join(""),
    ],
  ])("reads %s", async (_name, content) => {
    expect(await read("pem", content)).toEqual({ entries: [FIRST, SECOND], notes: [] });
  });

  test.each<[string, string | Buffer, string]>([
    ["a key", block("secret", "PRIVATE KEY"), "a block labelled PRIVATE KEY"],
    ["a request", block("x", "CERTIFICATE REQUEST"), "a block labelled CERTIFICATE REQUEST"],
    ["a lost first line", "-----END CERTIFICATE-----\n", "a certificate without a BEGIN line"],
    ["a quoted block", block(SECOND).replaceAll(/^/gm, "> "), "a certificate with a malformed"],
    ["long dashes", block(SECOND).replaceAll("--", "—"), "a certificate with a malformed"],
    ["appended UTF-16", utf16le(block(SECOND)), "a certificate with a malformed"],
  ])("reports %s", async (_name, more, what) => {
    const content = Buffer.concat([Buffer.from(block(FIRST)), Buffer.from(more)]);
    const { entries, notes } = await read("pem", content);
    expect(entries).toEqual([FIRST]);
    expect(notes[0]).toStartWith(`f line 4: skipped ${what}`);
  });

  test("a trusted certificate that is cut short is refused", async () => {
    const cut = block(FIRST.slice(0, -1), "TRUSTED CERTIFICATE");
    await expect(read("pem", cut)).rejects.toThrow("is not DER");
  });
});
