/** Words about long work: none while it is young, then one for each span of time, made only when it is said. */
import { expect, test } from "bun:test";
import { slowWorkReporter } from "../../src/cmd/cli/long-work.ts";

test("short work prints no progress, and long work prints it now and then", () => {
  const said: string[] = [];
  const young = slowWorkReporter((text) => said.push(text), 60_000);
  for (let n = 0; n < 100; n++) young(() => "never made");
  expect(said).toEqual([]);
  const old = slowWorkReporter((text) => said.push(text), 0);
  old(() => "half");
  old(() => "all");
  expect(said).toEqual(["half", "all"]);
});
