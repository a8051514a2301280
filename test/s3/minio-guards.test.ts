/** The guards of MinIO's extensions, on rows in memory. `minio-extensions` tests them on a real node. */

import { expect, test } from "bun:test";
import { toPromise } from "../../src/engine/host/task.ts";
import { Permissions } from "../../src/engine/s3/api/access/permissions.ts";
import { listBucket } from "../../src/engine/s3/api/buckets/list.ts";
import { ANONYMOUS, findBucket, S3Call } from "../../src/engine/s3/api/call.ts";
import { forcedDeletions, isForced } from "../../src/engine/s3/api/objects/forced-delete.ts";
import type { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { Keyring } from "../../src/engine/s3/policy/keys.ts";
import { parseTarget } from "../../src/engine/s3/protocol/request.ts";
import { refuseUnsupported } from "../../src/engine/s3/protocol/unsupported.ts";
import { inBucket, Master } from "./master.ts";

const FORCE = new Map([["x-minio-force-delete", "true"]]);

/** The bucket `docs`, in which everyone is allowed each `ACTION PATH`. */
function masterAllowing(...allowed: string[]): Master {
  const master = new Master();
  master.upgrade();
  const Statement = allowed.map((line) => {
    const [action, path = ""] = line.split(" ");
    const Resource = `arn:aws:s3:::docs${path}`;
    return { Effect: "Allow", Principal: "*", Action: `s3:${action}`, Resource };
  });
  const json = JSON.stringify(JSON.stringify({ Version: "2012-10-17", Statement }));
  master.run({ kind: "configure", ...inBucket, name: "policy", json });
  return master;
}

function anonymousCall(master: Master, target: string): S3Call {
  const services = {
    table: { deps: { read: (work: (rows: S3Rows) => unknown) => work(master.rows) } },
    keyring: new Keyring(new Uint8Array(32)),
    listBudget: { isSpent: false, spend: () => {} },
  };
  const request = { target, headers: FORCE } as never;
  const call = new S3Call(services as never, request, parseTarget(request, null));
  call.found = findBucket(master.rows, call.bucketName);
  return call;
}

test("a header of MinIO's is refused unless its route honours it", () => {
  const request = { method: "DELETE", headers: FORCE };
  expect(() => refuseUnsupported(request, [])).toThrow("x-minio-force-delete");
  refuseUnsupported(request, [...FORCE.keys()]);
});

test("a listing shows the tags and metadata only of what the caller may read", async () => {
  const master = masterAllowing("ListBucket", "GetObject /a", "GetObjectTagging /b");
  for (const key of ["a", "b", "c"])
    master.put(key, {
      headers: [{ name: "x-amz-meta-note", value: `note-${key}` }],
      tags: [{ name: "tag", value: key }],
    });
  const { body } = await toPromise(
    listBucket(anonymousCall(master, "/docs?list-type=2&metadata=true")),
  );
  expect(String(body).match(/note-\w|tag=\w/g)).toEqual(["note-a", "tag=b"]);
});

test("a forced delete takes no neighbour of its key, and needs the right to each key", async () => {
  const master = masterAllowing("DeleteObject /k*", "DeleteObject /shut");
  for (const key of ["k", "k-2", "k/a", "k2/a", "shut/a"]) master.put(key);
  const keysOf = async (target: string): Promise<string[]> => {
    const call = anonymousCall(master, target);
    return (await toPromise(forcedDeletions(call, new Permissions(call)))).map(({ key }) => key);
  };
  expect(await keysOf("/docs/k")).toEqual(["k/a", "k"]);
  await expect(keysOf("/docs/shut")).rejects.toMatchObject({ code: "AccessDenied" });
});

test("a presigned URL forces a delete only if it signs the header", () => {
  const isForcedWith = (signed: string): boolean => {
    const call = anonymousCall(new Master(), `/docs/k?X-Amz-SignedHeaders=${signed}`);
    const place = "REST-QUERY-STRING";
    call.caller = { ...ANONYMOUS, signature: { version: "AWS4-HMAC-SHA256", place, signedMs: 0 } };
    return isForced(call);
  };
  expect(isForcedWith("host;x-minio-force-delete")).toBe(true);
  expect(() => isForcedWith("host")).toThrow("must be signed");
});
