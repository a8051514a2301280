/** The process of a volume follows the token's file, since it cannot flush with a deleted token. */
import { expect, test } from "bun:test";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { NodeAddresses } from "../../src/engine/client/attach/nodes.ts";

test("a refused process takes the file's next token, and keeps it if the file is emptied", async () => {
  using stack = new DisposableStack();
  stack.defer(() => void delete process.env["CAIRN_TOKEN"]);
  const folder = stack.use(mkdtempDisposableSync(join(tmpdir(), "cairn-token-")));
  const fetch = (): Response => Response.json({}, { status: 401 });
  const { url } = stack.use(Bun.serve({ hostname: "127.0.0.1", port: 0, fetch }));
  const tokenFile = join(folder.path, "token");
  const addresses = new NodeAddresses(url.origin, undefined, { tokenFile });
  const tokens: (string | undefined)[] = [];
  for (const text of ["first\n", "second\n", ""]) {
    writeFileSync(tokenFile, text);
    await addresses.refresh().catch(() => {});
    tokens.push(addresses.token);
  }
  expect(tokens).toEqual(["first", "second", "second"]);
});
