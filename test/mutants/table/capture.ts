/** Deliberate bugs in the masks and the reader of a capture. */
import type { Mutant } from "../mutant.ts";

const TESTS = "capture/capture";
const STORE = "capture/mask-store";

export const captureMutants: readonly Mutant[] = [
  {
    name: "capture.any-range-passes",
    test: [TESTS, "unknown rows"],
    edits: [[STORE, "TRIMMED_KEY.test(latin1Key(key))", "true"]],
  },
  {
    name: "capture.hash-of-batch-unkeyed",
    test: [TESTS, "unknown rows"],
    edits: [[STORE, "mask.hash(prev)", "prev"]],
  },
  {
    name: "capture.value-passes-as-head",
    test: [TESTS, "looks like a head"],
    edits: [[STORE, "has(concatBytes(rowKeys.values, u64be(head.modRevision), name))", "true"]],
  },
  {
    name: "capture.tokens-unkeyed",
    test: [TESTS, "differently in each capture"],
    edits: [["this.input.set(key);", ""]],
  },
  {
    name: "capture.any-field-passes",
    test: [TESTS, "of an event"],
    edits: [["isPlain(name, value)", "true"]],
  },
  {
    name: "capture.quoted-key-passes",
    test: [TESTS, "of an event"],
    edits: [["QUOTING.test(text)", "false"]],
  },
  {
    name: "capture.one-clock-decides",
    test: [TESTS, "keeps a wrong clock"],
    edits: [["timeMs <= median + CLOCK_SKEW_MS_MAX", "true"]],
  },
  {
    name: "capture.cut-unnoticed",
    test: [TESTS, "gets a clear error"],
    edits: [["!isEnded || reader.isInsideFrame", "false"]],
  },
];
