/** The release floor, as commands apply it. `wire/greeting.test.ts` has the floor between nodes. */
import { expect, test } from "bun:test";
import { validateReply } from "../../src/engine/operations/admin-calls.ts";

test("a command refuses the status of an older node, and names the step", () => {
  const read = (version: string) => () =>
    validateReply("x", "GET /status", {}, { id: "c", version: `cairn ${version} (a, b)` });
  expect(read("0.9.0")).toThrow(
    "c runs 0.9.0 or older: upgrade every node to 0.10.0 first, or stop all nodes and upgrade them together",
  );
  for (const version of ["0.0.0", "0.10.0", "0.11.0", "1.0.0"]) expect(read(version)).not.toThrow();
});
