/** An audited bucket, its auditor's state and a proof, as the first release with audits wrote them. */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { unpackCluster } from "../../cluster/stored.ts";
import { UpBench } from "../../node/up-bench.ts";
import { AuditedCluster } from "./cluster.ts";

test("a stored audit goes on with the record that waited for the log, and an old proof holds", async () => {
  const bench = await UpBench.open();
  await unpackCluster("s3-v3-audit", bench.data);
  await using live = await new AuditedCluster().openIn(bench);
  const trust = ["--vkey", live.ready.log.vkey];
  const state = ["--state", join(bench.data, "docs.audit")];
  expect(await live.json("s3", "audit", "docs", ...trust, ...state, "--deep")).toMatchObject({
    records: 7,
    newRecords: 1,
    hashed: 3,
  });
  writeFileSync(live.file("parts"), new Uint8Array(17_000_000));
  const proved = [join(bench.data, "parts.proof"), "--object", live.file("parts")];
  expect(await live.json("s3", "verify", ...proved, ...trust)).toMatchObject({
    ok: true,
    parts: 2,
  });
}, 120_000);
