/** No request to the log at its limits, and no report of the admin port, holds a main thread for long. */
import { expect, test } from "bun:test";
import { numbered, ProbedCluster } from "./turns.ts";

const live = new ProbedCluster({ runsMerge: true });

const brief = (name: string, url: string, init: RequestInit = {}): Promise<string> =>
  live.mustBeBrief(name, async () => {
    const answer = await fetch(url, init);
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${name}: ${text}`);
    return text;
  });

/** An odd `stride` shuffles a power of two of entries. */
function batchOf(name: string, count: number, bytes: number, stride = 1): RequestInit {
  const body = Buffer.alloc(count * (2 + bytes), "e");
  for (let at = 0; at < count; at++) {
    body.writeUInt16BE(bytes, at * (2 + bytes));
    body.write(name + numbered((at * stride) % count), at * (2 + bytes) + 2);
  }
  return { method: "POST", body };
}

test("the largest batches, and the bundle of the largest entries", async () => {
  const { log } = live.node(0);
  const signed = `${log}/add-many?wait=signed&timeoutMs=30000`;
  for (const name of ["a", "b"])
    await brief("add 127 entries of 65,535 bytes", signed, batchOf(name, 127, 65_535));
  await brief("fill their bundle", signed, batchOf("f", 2, 65_535));
  const proofs = await brief("add and prove 4,096 entries", signed, batchOf("c", 4_096, 2_046));
  expect(proofs.split('"proof"')).toHaveLength(4_097);
  for (const encoding of ["identity", "gzip"]) {
    const headers = { "accept-encoding": encoding };
    const bundle = await brief(`read a bundle, ${encoding}`, `${log}/tile/entries/000`, {
      headers,
    });
    expect(bundle.length).toBeGreaterThan(254 * 65_535);
  }
  const most = batchOf("d", 65_536, 126);
  await brief("add 65,536 entries", `${log}/add-many`, most);
  const sequenced = `${log}/add-many?wait=sequenced&timeoutMs=30000`;
  await brief("add and sequence 65,536 entries", sequenced, batchOf("e", 65_536, 126));
  await brief("add 65,536 entries again", sequenced, most);
  await brief("add them again in another order", sequenced, batchOf("d", 65_536, 126, 40_503));
  const batched = `${log}/add-many?receipts=batch`;
  await brief("add 65,536 short entries, in batches", batched, batchOf("g", 65_536, 7));
  await brief("sequence them", sequenced, batchOf("g", 65_536, 7));
  live.expectAllBrief();
});

test("the reports of the admin port", async () => {
  for (const path of ["status", "metrics", "overview", "events", "doctor", "s3/status", "ui/"])
    await brief(`GET /${path}`, `${live.admin(0)}/${path}`);
  live.expectAllBrief();
});
