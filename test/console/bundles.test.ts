/** The scripts that browsers get. They import from files that also run in a node, so types alone cannot tell. */
import { expect, test } from "bun:test";
import { pageBundle } from "../../src/engine/node/page/bundle.ts";

test.each(["console", "page", "page/run"] as const)("%s does not use Bun", async (name) => {
  const { script } = await pageBundle(name);
  expect(script).toContain("document");
  expect(script.match(/.{0,80}\bBun\b.{0,80}/g)).toBeNull();
});
