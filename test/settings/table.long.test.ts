import { expect, test } from "bun:test";
import { SETTINGS, settingOf } from "../../src/engine/config/settings/table.ts";
import { checkTable, FROM_THE_LINE, samplesOf } from "./table-run.ts";

test("each setting of the table has a sample that is not its default", () => {
  const samples = { ...samplesOf("issued", "/", [1, 2, 3]), ...samplesOf("own", "/", [1, 2, 3]) };
  const tried = [...Object.keys(samples), ...FROM_THE_LINE].map((key) => settingOf(key)?.key);
  expect(SETTINGS.filter(({ key, owner }) => owner !== "identity" && !tried.includes(key))).toEqual(
    [],
  );
  expect(Object.keys(samples).filter((key) => samples[key] === settingOf(key)?.default)).toEqual(
    [],
  );
});

test("a setting that a member's next disk gets back is not taken from another member", () => {
  expect(SETTINGS.filter(({ isInherited, isRemembered }) => isInherited && isRemembered)).toEqual(
    [],
  );
});

test(
  "a replaced node, a trial and a successor have what the table promises",
  () => checkTable("issued"),
  300_000,
);
