/** The hint below a command's error leads somewhere else, and names only options that the command has. */
import { expect, test } from "bun:test";
import { reportOf } from "../../src/cmd/cli/advice.ts";
import { declaredOptionsOf } from "../../src/cmd/cli/spec.ts";
import { registry } from "../../src/cmd/registry.ts";
import { EngineError, isErrorCode } from "../../src/engine/base/errors.ts";

const hints = registry.flatMap((spec) =>
  spec.errors
    .filter(isErrorCode)
    .filter((code) => code !== "USAGE" && code !== "BAD_OPTION")
    .map((code) => {
      const { hint } = reportOf(new EngineError(code, ""), { spec } as never);
      return { spec, code, hint: hint ?? "" };
    }),
);

test("no hint tells a command's user to run that command, unless with other options", () => {
  const circular = hints.filter(({ spec, hint }) =>
    new RegExp(`\`cairn ${spec.name}( [A-Z]+)*\``).test(hint),
  );
  expect(circular.map(({ spec, code }) => `${spec.name} ${code}`)).toEqual([]);
});

test("an option that a hint names without a command is one of the failed command", () => {
  const foreign = hints.flatMap(({ spec, code, hint }) =>
    [...hint.replace(/`[^`]*`/g, "").matchAll(/--([\w-]+)/g)]
      .filter(([, name]) => !declaredOptionsOf(spec).some((each) => each.name === name))
      .map(([option]) => `${spec.name} ${code} ${option}`),
  );
  expect(foreign).toEqual([]);
});

test("only an unforeseen error offers a stack trace", () => {
  const missing = Object.assign(new Error("ENOENT"), { code: "ENOENT", path: "out/file" });
  expect(reportOf(missing, null)).toMatchObject({ message: "out/file: no such file or directory" });
  expect(reportOf(missing, null).hint).not.toContain("CAIRN_TRACE");
  expect(reportOf(new EngineError("FAILED", "it failed"), null).hint).toBeNull();
  expect(reportOf(new TypeError("a bug"), null).hint).toContain("CAIRN_TRACE");
});
