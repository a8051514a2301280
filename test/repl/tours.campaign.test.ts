/** Every tour on the compiled binary. CI plays them all in its own process, and one on the binary. */
import { expect, test } from "bun:test";
import { allTours } from "../../src/repl/tours.ts";
import { cairn } from "../cli/run-cairn.ts";

test.each(allTours())(
  "off a terminal, `cairn tour $name` plays to its end",
  async ({ name, text }) => {
    expect(await cairn(["tour", name])).toEqual({ stdout: text, stderr: "", status: 0 });
  },
  60_000,
);
