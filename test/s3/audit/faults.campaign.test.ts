/** An audited bucket under every kind of change, while its leader is killed and the log changes its primary. */
import { expect, test } from "bun:test";
import type { AuditRecord } from "../../../src/engine/s3/metadata/audit/record.ts";
import { eventually } from "../../cluster/eventually.ts";
import { statusOf } from "../../node/up-bench.ts";
import { outcomeOf, randomBytes, s3Json, sdkAt } from "../cluster.ts";
import { AuditedCluster } from "./cluster.ts";

const Bucket = "busy";
const CHANGES_A_PHASE = 100;

test("every change is in the log exactly once, through kill -9 of the leader and a promotion", async () => {
  await using live = new AuditedCluster();
  await live.open();
  const { auditId } = await live.json("s3", "bucket", "create", Bucket, "--audit");
  await sdkAt(live, 0).putBucketLifecycleConfiguration({
    Bucket,
    LifecycleConfiguration: {
      Rules: [{ Status: "Enabled", Filter: { Prefix: "old/" }, Expiration: { Date: new Date(0) } }],
    },
  });
  await live.stopUp();
  await live.startAll();

  const acknowledged: string[] = [];
  let isLoading = true;
  /** Each key is written once and deleted at most once, and no request is repeated. */
  const write = async (at: number): Promise<void> => {
    const s3 = sdkAt(live, at % 3);
    const upload = async (Key: string, Body: Uint8Array): Promise<void> => {
      const { UploadId } = await s3.createMultipartUpload({ Bucket, Key });
      const { ETag } = await s3.uploadPart({ Bucket, Key, UploadId, PartNumber: 1, Body });
      const MultipartUpload = { Parts: [{ PartNumber: 1, ETag }] };
      await s3.completeMultipartUpload({ Bucket, Key, UploadId, MultipartUpload });
    };
    for (let turn = 0; isLoading; turn++) {
      const kind = ["kept", "parts", "old", "deleted"][turn % 4];
      const [Key, Body] = [`${kind}/${at}/${turn}`, randomBytes(turn % 3 === 0 ? 100 : 20_000)];
      const stored = kind === "parts" ? upload(Key, Body) : s3.putObject({ Bucket, Key, Body });
      const isStored = (await outcomeOf(stored)) === "ok";
      if (isStored) acknowledged.push(`put ${Key}`);
      if (
        isStored &&
        kind === "deleted" &&
        (await outcomeOf(s3.deleteObject({ Bucket, Key }))) === "ok"
      )
        acknowledged.push(`delete ${Key}`);
      await Bun.sleep(isStored ? 10 : 100);
    }
  };
  const expire = async (): Promise<void> => {
    for (; isLoading; await Bun.sleep(1_000)) await live.run("s3", "gc", "--yes");
  };
  const goesOn = async (): Promise<void> => {
    const wanted = acknowledged.length + CHANGES_A_PHASE;
    await eventually(
      () => acknowledged.length,
      (count) => count >= wanted,
      120_000,
    );
  };
  const load = Promise.all([...Array.from({ length: 6 }, (_, at) => write(at)), expire()]);
  try {
    await goesOn();
    await live.audit(Bucket, "--deep");
    // The leader dies alone, and then the primary, which may be the leader too.
    const master = (await eventually(
      async () => (await statusOf(live.node(1)))?.paxos.leader,
      Boolean,
    ))!;
    await live.kill(master);
    await goesOn();
    await live.start(master);
    await goesOn();
    await live.kill("a");
    await goesOn();
    await live.json("log", "promote", "b", "--key", live.path("a", "log.key"), "--yes");
    await live.audit(Bucket);
    await live.start("a");
    await goesOn();
  } finally {
    isLoading = false;
    await load;
  }

  await s3Json(live, "gc", "--yes");
  const { records } = await live.audit(Bucket, "--deep");
  const history = await s3Json<AuditRecord>(live, "history", Bucket);
  const changes = history
    .filter(({ key }) => key !== undefined)
    .map(({ op, key }) => `${op} ${key}`);
  const recorded = new Set(changes);
  expect(recorded.size).toBe(changes.length);
  expect(acknowledged.filter((change) => !recorded.has(change))).toEqual([]);
  const expired = history.filter(({ by }) => by === "lifecycle").map(({ key }) => `put ${key}`);
  expect(expired.toSorted()).toEqual(changes.filter((each) => each.startsWith("put old/")).sort());
  expect(expired.length).toBeGreaterThan(50);
  const entries = (await live.run("log", "diff", "0", "--text")).stdout;
  const logged = Array.from(entries.matchAll(new RegExp(`${auditId} (\\d+) `, "g")), ([, seq]) =>
    Number(seq),
  );
  expect(records).toBe(history.length);
  expect(logged.sort((a, b) => a - b)).toEqual(history.map(({ seq }) => seq));
}, 600_000);
