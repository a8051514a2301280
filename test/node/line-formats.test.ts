/** Lines that one module prints and another reads: each parser accepts what its printer writes. */
import { expect, test } from "bun:test";
import { hintLine, isHintLine, withoutSubject, withSubject } from "../../src/engine/base/errors.ts";
import { breakLine, isBreakLine } from "../../src/engine/debugger/grammar/grammar.ts";
import {
  copyFailureText,
  gateShutText,
  latchedText,
  parseFailureDetail,
} from "../../src/engine/log/merge/failure-text.ts";

test("hints and breakpoints are told from other lines", () => {
  const lines = [hintLine("retry"), breakLine("a crashed"), "error[PARSE]: break: hint: x"];
  expect(lines.filter(isHintLine)).toEqual(["hint: retry"]);
  expect(lines.filter(isBreakLine)).toEqual(["break: a crashed"]);
});

test("a message loses its subject and nothing else", () => {
  expect(withoutSubject("s3://b", withSubject("s3://b", "PUT x: 403"))).toBe("PUT x: 403");
  expect(withoutSubject("s3://b", "a: no answer")).toBe("a: no answer");
});

test("the detail of a failure is read back from its mark", () => {
  const failure = { code: "STORE_FULL", detail: "b: no space" };
  for (const text of [copyFailureText(failure), latchedText(failure), gateShutText(failure.detail)])
    expect(parseFailureDetail(text)).toBe(failure.detail);
});
