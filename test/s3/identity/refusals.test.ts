/** The gateway hands its caller the rule that has refused a request, and tells the client none of it. */
import { expect, test } from "bun:test";
import { findBucket } from "../../../src/engine/s3/api/call.ts";
import { denialNote } from "../../../src/engine/sim/s3/replies.ts";
import type { Keys } from "../cluster.ts";
import { Bench, policy, statement } from "./bench.ts";

/** The note on a request that must get a bare AccessDenied, without its node and version. */
async function ruleFor(bench: Bench, keys: Keys | null, line: string): Promise<string> {
  const { text } = await bench.request(keys, line);
  const { denial } = bench;
  expect(text).toContain("<Code>AccessDenied</Code><Message>Access Denied</Message><RequestId>");
  expect(denial.version).toBe(bench.master.rows.version);
  return denialNote("a", denial).replace(/^a refused (.*) as of store version \d+/, "$1");
}

test("a Deny is named with its policy and its statement", async () => {
  const bench = new Bench();
  const closed = { Sid: "Closed" };
  const alice = await bench.user("alice");
  await bench.declare({
    policies: {
      staff: policy(
        statement("Allow", "s3:*"),
        statement("Deny", "s3:GetObject", "docs/k", closed),
        statement("Deny", ["s3:CreateBucket", "s3:ListBucket"]),
      ),
    },
    users: { alice: { policies: ["staff"] } },
  });
  expect(await ruleFor(bench, alice, "GET /docs/k")).toBe(
    "GetObject to the key alice: docs/k is refused by the policy staff (Closed: Deny s3:GetObject on docs/k)",
  );
  const second = "is refused by the policy staff (Deny s3:CreateBucket, s3:ListBucket on *)";
  expect(await ruleFor(bench, alice, "PUT /photos")).toEndWith(`photos ${second}`);
  expect(await ruleFor(bench, alice, "HEAD /docs")).toEndWith(`docs ${second}`);
});

test("an inline policy and the lack of any Allow are told apart", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", "s3:*"));
  const narrow = await bench.assume(alice, policy(statement("Allow", "s3:GetObject")));
  for (const line of ["DELETE /docs/k", "PUT /docs"])
    expect(await ruleFor(bench, narrow, line)).toEndWith("is refused by its inline policy");
  expect(await ruleFor(bench, null, "POST /docs?delete")).toBe(
    "DeleteObject to a stranger: nothing allows docs",
  );
});

test("a request that is allowed, or fails for another reason, has no refusal", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", "s3:*"));
  for (const line of ["GET /docs?versioning", "GET /docs/missing"]) {
    await bench.request(alice, line);
    expect(bench.denial).toBeNull();
  }
});

test("a lock is the leader's refusal, and no rule that was tried before is blamed", async () => {
  const bench = new Bench();
  const headers = { "x-amz-bucket-object-lock-enabled": "true" };
  await bench.request(bench.root, "PUT /vault", headers);
  const bucket = { bucket: "vault", bucketId: findBucket(bench.master.rows, "vault").id };
  const { versionId } = bench.master.put("k", { ...bucket, isHeld: true });
  const alice = await bench.user("alice", statement("Allow", "s3:DeleteObject*"));
  const bypass = { "x-amz-bypass-governance-retention": "true" };
  await bench.request(alice, `DELETE /vault/k?versionId=${versionId}`, bypass);
  expect(denialNote("a", bench.denial)).toMatch(
    /^a asked the leader, which refused the key alice as of store version \d+: .* it has a legal hold\.$/,
  );
});
