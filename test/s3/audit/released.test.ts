/** The compiled commands on the proofs, the state file and the answers that an earlier release gave. */
import { afterAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import old from "../../../fixtures/vectors/log/audit-d90d4fdb.json";
import { cairn, emptyFolder } from "../../cli/run-cairn.ts";

const folder = await emptyFolder();
const pathOf = (name: string): string => join(folder.path, name);

/** The newest versions of the listing, as ListObjects shows them. */
const objects = `<ListBucketResult><IsTruncated>false</IsTruncated>${Array.from(
  old.listing.matchAll(
    /<Version>((?:(?!<VersionId>).)*)<VersionId>\w+<\/VersionId><IsLatest>true/g,
  ),
  ([, entry]) => `<Contents>${entry}</Contents>`,
).join("")}</ListBucketResult>`;
const count = old.records.length;
let records = old.records;
const server = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  fetch(request) {
    const { pathname, searchParams: query } = new URL(request.url);
    const file = (old.log as Record<string, string>)[pathname.slice("/log/".length)];
    if (file !== undefined) return new Response(Uint8Array.fromBase64(file));
    if (query.has("cairn-proof")) return new Response(old.proofs.march);
    if (query.has("versions")) return new Response(old.listing);
    if (query.has("list-type")) return new Response(objects);
    const head = JSON.stringify({ id: old.id, phase: "ready", first: 0, count, logged: count });
    return new Response(
      [head, ...records.slice(Number(query.get("from") ?? count)), ""].join("\n"),
    );
  },
});
afterAll(() => Promise.all([server.stop(), folder[Symbol.asyncDispose]()]));

const policy = old.policy.replace(/http:\S+/, `${server.url}witness`);
const files = { policy, state: old.state, ...old.proofs };
for (const [name, text] of Object.entries(files)) writeFileSync(pathOf(name), text);

const ENDPOINT = `--endpoint ${server.url}`;
const OUTSIDE = `${ENDPOINT} --log-url ${server.url}log --policy policy`;
const run = (line: string) =>
  cairn(["s3", ...line.split(" ")], {
    folder: folder.path,
    env: { CAIRN_S3_KEY: "AUDITOR:secret" },
  });

test.each([
  ["march", "paid 100"],
  ["parts", new Uint8Array(17_000_000)],
])("the proof of %s holds, however old its cosignature is", async (key, bytes) => {
  writeFileSync(pathOf("object"), bytes);
  const { status, stdout } = await run(
    `verify ${key} --object object --policy policy --id ${old.id} --bucket docs --key ${key}`,
  );
  expect([status, stdout]).toEqual([0, expect.stringContaining("cosigned by north")]);
});

test("a gateway cannot pass off the proof of another object", async () => {
  const { status, stderr } = await run(`proof docs/april ${ENDPOINT}`);
  expect([status, stderr]).toEqual([7, expect.stringContaining("its key is march, not april")]);
});

test("an audit of an old copy of the log fails, and leaves the state file as it was", async () => {
  const { status, stderr } = await run(`audit docs ${OUTSIDE} --state state --timeout 1s`);
  expect([status, stderr]).toEqual([7, expect.stringContaining("error[LOG_HEAD_STALE]")]);
  expect(readFileSync(pathOf("state"), "utf8")).toBe(old.state);
});

test("an audit goes on from the state file, and learns the locks that it lacks", async () => {
  const { stdout } = await run(`audit docs ${OUTSIDE} --state state --max-age 36500d`);
  expect(stdout).toMatch(
    /\(1 new\).*\n.*\n {2}cosigned \d+ days ago by north\n.*\n.* superseded +march/,
  );
  expect(readFileSync(pathOf("state"), "utf8")).toContain(`"untilMs":${Date.UTC(2120, 0)}`);
});

test("a history without a log says so, and fails on a gap", async () => {
  const { status, stderr } = await run(`history docs ${ENDPOINT}`);
  expect([status, stderr]).toEqual([0, expect.stringContaining("not checked against the log")]);
  expect((await run(`history docs ${OUTSIDE} --max-age 36500d --id ${old.id}`)).stderr).toBe("");
  records = old.records.toSpliced(2, 1);
  expect((await run(`history docs/march ${ENDPOINT}`)).status).toBe(7);
});
