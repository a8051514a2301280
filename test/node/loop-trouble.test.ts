/** What people are told of a merge loop's steps: once when a failure lasts, once when it is over, never about a blip. */
import { expect, test } from "bun:test";
import type { StepResult } from "../../src/engine/log/merge/config.ts";
import { mergeSentence } from "../../src/engine/node/events/merge-lines.ts";
import { MergeWarnings } from "../../src/engine/node/log/loop-trouble.ts";

const fine: StepResult = {
  step: "dist",
  changed: false,
  counts: {},
  notes: [],
} as unknown as StepResult;
const failed = (detail: string): StepResult => ({ ...fine, error: { code: "NOT_READY", detail } });

test("a lasting failure is logged once, and so are a different one and the recovery", () => {
  const trouble = new MergeWarnings();
  const said = [
    trouble.ended("dist", failed("b is away"), 1_000),
    trouble.ended("dist", failed("b is away"), 3_999),
    trouble.ended("dist", failed("b is away"), 4_000),
    trouble.ended("dist", failed("b is away"), 9_000),
    trouble.ended("backup.b", fine, 9_000),
    trouble.ended("dist", failed("the disk is full"), 10_000),
    trouble.ended("dist", fine, 21_000),
    trouble.ended("dist", fine, 22_000),
  ];
  expect(said.filter((line) => line !== null).map(mergeSentence)).toEqual([
    "merge dist: error[NOT_READY]: b is away",
    "merge dist: error[NOT_READY]: the disk is full",
    "merge dist: recovered after 20 s",
  ]);
});

test("a failure that passes within seconds is not logged, nor is the recovery", () => {
  const trouble = new MergeWarnings();
  expect([
    trouble.ended("dist", failed("b is away"), 0),
    trouble.ended("dist", fine, 2_999),
  ]).toEqual([null, null]);
});

test("a long run is logged, and so is its end", () => {
  const trouble = new MergeWarnings();
  expect(mergeSentence(trouble.lasts("queue", 31_000))).toBe(
    "merge queue: has been running for 30 s",
  );
  expect(mergeSentence(trouble.ended("queue", fine, 45_000)!)).toBe(
    "merge queue: recovered after 44 s",
  );
});
