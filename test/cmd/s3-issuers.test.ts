/** The commands for issuers and roles, against a node of a release that has neither. */
import { expect, test } from "bun:test";
import { changeIdentities } from "../../src/cmd/s3/identity-options.ts";

test("a node that knows no issuers is named as the cause, and another refusal stays", async () => {
  let listed: object = { groups: [], policies: [] };
  await using node = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: (request) =>
      request.method === "POST"
        ? Response.json({ error: { code: "USAGE", message: "refused" } }, { status: 400 })
        : Response.json({ id: "a", ...listed }),
  });
  const codeOf = (changes: object): Promise<unknown> =>
    changeIdentities({ cluster: node.url.origin, timeoutMs: 30_000 }, changes).catch(
      ({ code }) => code,
    );
  expect(await codeOf({ issuers: { corp: {} } })).toBe("NOT_READY");
  expect(await codeOf({ roles: { staff: {} } })).toBe("NOT_READY");
  expect(await codeOf({ users: { ada: {} } })).toBe("USAGE");
  listed = { ...listed, issuers: [] };
  expect(await codeOf({ issuers: { corp: {} } })).toBe("USAGE");
});
