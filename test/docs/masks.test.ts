/** The manual shows real output, and the masks that let a test compare it hide no mistake in its words. */
import { expect, test } from "bun:test";
import { readPages, stepsIn } from "../../scripts/docs/pages.ts";
import { masked, withoutProgress } from "./masks.ts";

const shown = readPages()
  .flatMap(({ text }) => stepsIn(text))
  .flatMap(({ command, output }) => output.map((line) => ({ command, line })))
  .filter(({ line }) => line !== "");

test("at most a tenth of the examples' output lines are shortened", () => {
  const shortened = shown.filter(({ line }) => line.includes("…"));
  expect(shortened.length).toBeLessThanOrEqual(shown.length / 10);
});

test("no mask hides a wrong word in the place of any word or number of an example", () => {
  expect(shown.length).toBeGreaterThan(100);
  const hidden = shown.flatMap(({ command, line }) =>
    [...line.matchAll(/\w+/g)]
      .map(({ 0: word, index }) => `${line.slice(0, index)}wrong${line.slice(index + word.length)}`)
      .filter((wrong) => masked(command, wrong) === masked(command, line)),
  );
  expect(hidden).toEqual([]);
});

test.each([
  ["curl -X PUT", "412", "200"],
  ["cairn s3 put", "docs/hello: 6 B", "docs/hello: 7 B"],
  ["cairn s3 put", `ETag "${"a".repeat(32)}"`, `ETag "${"b".repeat(32)}"`],
  ["cairn log verify", `root ${"a".repeat(64)}`, `root ${"b".repeat(64)}`],
  ["cairn status", "3 of 3 nodes voting", "2 of 3 nodes voting"],
  ["cairn status", "last backup: 0s ago", "last backup: none"],
  ["cairn rehearse", "kv  none  none", "kv  none  stays down"],
])("%s: `%s` differs from `%s`", (command, one, other) => {
  expect(masked(command, one)).not.toBe(masked(command, other));
});

test.each([
  ["cairn status", "a  ready  leader,primary  3  0  4s", "a  ready  primary    12  0  1m 5s"],
  ["cairn status", "last scrub: store 3s ago, log 2s ago", "last scrub: store 9s ago, log none"],
  ["cairn rehearse", "2 runs, and no pause", "2 runs; the longest pause is 0.1 s, of kv"],
])("%s: `%s` may also be `%s`", (command, one, other) => {
  expect(masked(command, one)).toBe(masked(command, other));
});

test("no line of an example is taken for progress", () => {
  expect(shown.filter(({ command, line }) => withoutProgress(command, line) !== line)).toEqual([]);
});

test.each([
  ["cairn s3 audit ledger", "ledger: scanned 3 of 3 entries of the log"],
  ["cairn s3 audit ledger", "ledger: read 2 of 3 records"],
  ["cairn s3 proof ledger/march", "waiting for a newer checkpoint than that of 2 entries"],
  ["cairn s3 put - docs/x", "97.7 KiB, 30 KiB/s"],
  ["cairn backup create b", "keys and metadata: 2 KiB of 3.5 KiB"],
  ["cairn debug store diff a c", "12 rows compared"],
])("%s may also print `%s`", (command, line) => {
  expect(withoutProgress(command, `${line}\nthe result\n`)).toBe("the result\n");
});
