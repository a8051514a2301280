/** The simulated block files: what a power cut may lose, and what it must keep. */
import { expect, test } from "bun:test";
import { prng } from "../../src/engine/base/prng.ts";
import { SECTOR_BYTES, SimFiles } from "../../src/engine/sim/host/files.ts";

const filled = (byte: number, length = 16_384): Uint8Array => new Uint8Array(length).fill(byte);

/** Files whose syncs end when `finish` is called. */
function newFiles(): { files: SimFiles; finish: () => void } {
  const files = new SimFiles();
  const running: (() => void)[] = [];
  files.process.later = (_name, _ms, work) => void running.push(work);
  return { files, finish: () => running.shift()?.() };
}

function contentOf(files: SimFiles, file: string): Uint8Array {
  const content = new Uint8Array(files.size(file));
  files.readNow(file, 0, content, 0, content.length);
  return content;
}

test("a sync covers what was written before it started, and nothing later", () => {
  const { files, finish } = newFiles();
  files.writeNow("v/f", 0, filled(1));
  files.sync("v/f");
  files.writeNow("v/f", 0, filled(2));
  files.writeNow("v/g", 0, filled(3));
  finish();
  expect(contentOf(files, "v/f")).toEqual(filled(2));
  files.cutPower("none", prng(1));
  expect(files.list("v")).toEqual(["f"]);
  expect(contentOf(files, "v/f")).toEqual(filled(1));
});

test("a torn write keeps whole sectors, and may keep a later one without an earlier one", () => {
  const outcomes = Array.from({ length: 20 }, (_, seed) => {
    const { files, finish } = newFiles();
    files.writeNow("v/f", 0, filled(1));
    files.sync("v/f");
    finish();
    files.writeNow("v/f", 0, filled(2));
    files.cutPower("torn", prng(seed));
    const content = contentOf(files, "v/f");
    expect(content.every((byte, at) => byte === content[at - (at % SECTOR_BYTES)])).toBe(true);
    return content.filter((_, at) => at % SECTOR_BYTES === 0).join("");
  });
  expect(outcomes.some((sectors) => sectors.includes("121"))).toBe(true);
});

test("a full disk refuses new pages, and takes writes into allocated space", () => {
  const { files } = newFiles();
  files.allocateNow("v/journal", 16_384);
  files.leaveFree(4_096);
  expect(files.writeNow("v/journal", 0, filled(1))).toBe(true);
  expect(files.writeNow("v/extent", 0, filled(1))).toBe(false);
  expect(files.size("v/extent")).toBe(4_096);
  files.leaveFree(null);
  expect(files.writeNow("v/extent", 0, filled(1))).toBe(true);
});

test("a name needs a sync of its own folder, and a rename is kept whole or not at all", () => {
  const outcomes = Array.from({ length: 20 }, (_, seed) => {
    const { files, finish } = newFiles();
    files.writeNow("tmp/f", 0, filled(1));
    files.sync("tmp/f");
    finish();
    files.renameNow("tmp/f", "sealed/f");
    files.syncData("sealed/f");
    files.syncNames("other");
    finish();
    finish();
    files.cutPower("torn", prng(seed));
    return files.list("").join();
  });
  expect(new Set(outcomes)).toEqual(new Set(["tmp", "sealed"]));
});

test("after a failed sync the pages stay readable, and are stored only if they are written again", () => {
  const { files, finish } = newFiles();
  files.writeNow("v/f", 0, filled(1));
  files.sync("v/f");
  finish();
  files.writeNow("v/f", 0, filled(2));
  files.failsNextSync = true;
  files.sync("v/f");
  finish();
  expect(contentOf(files, "v/f")).toEqual(filled(2));
  files.writeNow("v/f", 4_096, filled(2).subarray(4_096));
  files.sync("v/f");
  finish();
  files.cutPower("all", prng(1));
  expect(contentOf(files, "v/f")).toEqual(filled(2).fill(1, 0, 4_096));
});
