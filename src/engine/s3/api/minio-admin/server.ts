/**
 * The operations of MinIO's admin API on quotas, and its summary of the cluster.
 */
import type { Task } from "../../../host/task.ts";
import { usageOf } from "../../metadata/usage.ts";
import { REGION } from "../../policy/keys.ts";
import { notImplemented, S3Error } from "../../protocol/errors.ts";
import { findBucket } from "../call.ts";
import { bucketNames, readUsage, setQuota } from "../usage.ts";
import { type AdminCall, type AdminOperation, Fields, invalidArgument } from "./admin-call.ts";

/** `info` counts objects for this long, and then leaves the totals out. */
const COUNTING_MS = 1_000;

function bucketOf(admin: AdminCall): { readonly name: string; readonly id: number } {
  const name = admin.parameter("bucket");
  const bucket = admin.call.read((rows) => findBucket(rows, name));
  if (bucket === null) throw new S3Error("NoSuchBucket");
  return { name, id: bucket.id };
}

function* putQuota(admin: AdminCall): Task {
  admin.require("admin:SetBucketQuota");
  const { call } = admin;
  const fields = new Fields(yield* admin.text());
  const { size, quota, rate, requests } = fields.values;
  if (rate || requests || (fields.text("quotatype") ?? "hard") !== "hard")
    throw notImplemented("A quota other than a hard limit on a bucket's size");
  const bytes = size || quota || 0;
  if (!Number.isSafeInteger(bytes) || Number(bytes) < 0)
    throw invalidArgument("The quota must be a number of bytes.");
  const request = { bucket: bucketOf(admin).name, quotaBytes: Number(bytes) || null };
  // The bucket is counted first, a part at a time.
  while (!(yield* setQuota(call.services.table, request)).isSet) call.checkMayCommit();
}

function* getQuota(admin: AdminCall): Task<object> {
  admin.require("admin:GetBucketQuota");
  const { id } = bucketOf(admin);
  const size = admin.call.read((rows) => usageOf(rows, id))?.quotaBytes ?? 0;
  return { quota: size, size, rate: 0, requests: 0, quotatype: size > 0 ? "hard" : undefined };
}

function* totalsOf({ call }: AdminCall): Task<object> {
  const { table } = call.services;
  const untilMs = table.deps.monotonicMs() + COUNTING_MS;
  const totals = { buckets: { count: 0 }, objects: { count: 0 }, usage: { size: 0 } };
  for (let after = ""; ;) {
    const { buckets } = yield* bucketNames(table, new URLSearchParams({ after }));
    if (buckets.length === 0) return totals;
    for (after of buckets) {
      const usage = yield* readUsage(table, new URLSearchParams({ bucket: after }));
      if (usage.next !== null || table.deps.monotonicMs() > untilMs)
        return { usage: { error: "There is too much to count here. Use `cairn s3 du`." } };
      totals.buckets.count++;
      totals.objects.count += usage.current.count;
      totals.usage.size += usage.current.bytes + usage.older.bytes;
    }
  }
}

function* getInfo(admin: AdminCall): Task<object> {
  admin.require("admin:ServerInfo");
  const { services, headers } = admin.call;
  const { deps, placement } = services.table;
  const uptimeS = Math.floor((deps.monotonicMs() - services.openedMs) / 1_000);
  const servers = deps.members().map((node) => ({
    state: placement.isDown(node) ? "offline" : "online",
    endpoint: node === deps.self ? headers.get("host") : node,
    uptime: node === deps.self ? uptimeS : undefined,
    version: "Cairn",
  }));
  const region = services.minio?.region ?? REGION;
  const backend = { backendType: "FS" };
  return { mode: "online", region, backend, servers, ...(yield* totalsOf(admin)) };
}

export const SERVER_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  "PUT set-bucket-quota": ["json", putQuota],
  "GET get-bucket-quota": ["json", getQuota],
  "GET info": ["json", getInfo],
};
