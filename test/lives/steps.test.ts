import { expect, test } from "bun:test";
import { registry } from "../../src/cmd/registry.ts";
import { planOf } from "./plan.ts";
import { FOUNDING_COMMANDS } from "./steps/founding.ts";
import { NOT_STEPS } from "./steps/not-steps.ts";
import { STEPS } from "./steps/table.ts";

const commands = registry.map(({ name }) => name);
const typed = new Set([...FOUNDING_COMMANDS, ...STEPS.flatMap((step) => step.commands)]);
const excused = Object.values(NOT_STEPS).flat();

test("every command is a step of a life, or is listed in not-steps.ts with the reason why not", () => {
  expect(commands.filter((name) => !typed.has(name) && !excused.includes(name))).toEqual([]);
});

test("both lists name only commands that exist, and none is in both or has two reasons", () => {
  expect([...typed, ...excused].filter((name) => !commands.includes(name))).toEqual([]);
  expect(excused.filter((name, at) => typed.has(name) || excused.indexOf(name) !== at)).toEqual([]);
});

test("a seed fixes its plan, and a few dozen seeds draw every step and founding", () => {
  expect(planOf(7)).toEqual(planOf(7));
  const plans = Array.from({ length: 60 }, (_, seed) => planOf(seed));
  const drawn = new Set(plans.flatMap(({ steps }) => steps.map(({ name }) => name)));
  expect([...drawn].sort()).toEqual(STEPS.map(({ name }) => name).sort());
  const styles = new Set(plans.map(({ founding }) => founding.style));
  expect([...styles].sort()).toEqual(["peers", "prepared", "server", "single", "up"]);
});
