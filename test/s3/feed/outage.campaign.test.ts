import { expect, test } from "bun:test";
import { outageDrill } from "./drill.ts";

test("a webhook that was away for a minute of kills is named, and then gets every event", async () => {
  expect(await outageDrill(62_000)).toContainEqual(
    expect.stringMatching(
      /^the webhook main of docs is \d+ changes behind, .*: it cannot be reached/,
    ),
  );
}, 300_000);
