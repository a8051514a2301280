/**
 * One random run of S3 in which one node's clock is set a year ahead or behind, and corrected later.
 * Clients write under lifecycle rules and a default retention, any node runs the expiry pass, nodes
 * crash, links are cut, and days pass.
 *   S-early   no version, upload or answer to a completion ends before its time
 *   S-late    after the clock is corrected and a year has passed, all of them have ended
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { deletionOf, type S3Command } from "../../s3/metadata/commands.ts";
import { DAY_MS, type LifecycleRule } from "../../s3/metadata/lifecycle.ts";
import { PartList } from "../../s3/metadata/manifest.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import {
  bucketRow,
  decodeHead,
  keyParts,
  partRow,
  prefixes,
  rowKeys,
  stampId,
  stampText,
} from "../../s3/metadata/schema.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { healLinks, healNode, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { runFor } from "../world/steer.ts";
import { EMPTY_OBJECT } from "./command-parts.ts";
import type { SimS3Request } from "./replies.ts";
import { S3Sim } from "./simulation.ts";

const EVENTS_MAX = 4_000;
const YEAR_MS = 365 * DAY_MS;
const READY_MS = 60_000;
/** The tolerance for a change that is observed a little after its timestamp. */
const SLACK_MS = 600_000;
/** The lifetime of each kind of item, in days. */
const DAYS = { current: 3, noncurrent: 2, retention: 4, upload: 2, idle: 3, answer: 1 } as const;

const NO_RULE: LifecycleRule = {
  id: "rule",
  isEnabled: true,
  prefix: "",
  isLegacy: false,
  tags: [],
  sizeAbove: null,
  sizeBelow: null,
  days: null,
  dateMs: null,
  expiresMarkers: null,
  noncurrentDays: null,
  noncurrentKept: null,
  abortDays: null,
};
/**
 * Lifecycle rules by bucket. `plain` never overwrites a key, `history` is versioned, and `vault` also
 * has retention.
 */
const RULES = {
  plain: [
    { ...NO_RULE, days: DAYS.current },
    { ...NO_RULE, prefix: "ruled", abortDays: DAYS.upload },
  ],
  history: [{ ...NO_RULE, noncurrentDays: DAYS.noncurrent }],
  vault: [{ ...NO_RULE, noncurrentDays: 1, days: 1 }],
} as const;
type BucketName = keyof typeof RULES;

const inBucket = (rows: S3Rows, bucket: BucketName) => ({
  by: "",
  bucket,
  bucketId: rows.get(rowKeys.bucket(bucket), bucketRow)?.id ?? 0,
});

const uploadsIn = (rows: S3Rows) =>
  Array.from(rows.scan(prefixes.upload), ({ key }) => ({
    key: keyParts.stampedKey(key),
    upload: keyParts.upload(key),
  }));

const partsIn = (rows: S3Rows, upload: number) =>
  Array.from(rows.scan(rowKeys.partsOf(upload)), ({ value }) => partRow.decode(value));

/** The commit stamps of the object versions under these key prefixes, without delete markers. */
const stampsIn = (rows: S3Rows, ...from: Uint8Array[]): number[] =>
  from
    .flatMap((prefix) => Array.from(rows.scan(prefix), ({ value }) => decodeHead(value)))
    .flatMap(({ isMarker, stamp }) => (isMarker ? [] : stamp));

function lockedIn(rows: S3Rows): number[] {
  const { bucketId } = inBucket(rows, "vault");
  return stampsIn(rows, rowKeys.current(bucketId, ""), rowKeys.olderFrom(bucketId, ""));
}

/** An item that expires after `days`. Completing its `upload` may remove it sooner. */
type ExpiringItem = { readonly days: number; readonly upload?: number };

/** The items that only expiry may remove, by name. Each one's lifetime counts from when it first appears. */
function expiringItemsIn(rows: S3Rows): Map<string, ExpiringItem> {
  const mortals = new Map<string, ExpiringItem>();
  const add = (name: string, stamps: readonly number[], days: number): void => {
    for (const stamp of stamps) mortals.set(`${name} ${stampText(stamp)}`, { days });
  };
  const idOf = (name: BucketName): number => inBucket(rows, name).bucketId;
  const completed = Array.from(rows.scan(prefixes.completed), ({ key }) => keyParts.number(key));
  add("object", stampsIn(rows, rowKeys.current(idOf("plain"), "")), DAYS.current);
  add("old version", stampsIn(rows, rowKeys.olderFrom(idOf("history"), "")), DAYS.noncurrent);
  add("locked version", lockedIn(rows), DAYS.retention);
  add("answer to the completion of", completed, DAYS.answer);
  for (const { key, upload } of uploadsIn(rows)) {
    const name = `upload ${stampText(upload)}`;
    const isRuled = key.startsWith("ruled");
    mortals.set(name, { days: isRuled ? DAYS.upload : DAYS.idle, upload });
    for (const { number } of isRuled ? [] : partsIn(rows, upload))
      mortals.set(`part ${number} of ${name}`, { days: DAYS.idle, upload });
  }
  return mortals;
}

class ExpiryRun implements SeedPart {
  private readonly sim: S3Sim;
  private readonly rng: Prng;
  private readonly wrongNode: NodeId;
  private readonly weighted: readonly ((id: NodeId) => unknown)[];
  private readonly living = new Map<string, ExpiringItem & { readonly sinceMs: number }>();
  private skewMs = 0;
  /** The time that has passed while all nodes were off. */
  private skippedMs = 0;
  private version = 0;
  private count = 0;

  constructor(sim: S3Sim, rng: Prng, swarm: Swarm) {
    this.sim = sim;
    this.rng = rng;
    const { cluster, world } = sim;
    // The first node leads whenever it can.
    const [first] = cluster.ids;
    this.wrongNode =
      first !== undefined && swarm.isOneIn("wrong leader", 2)
        ? first
        : pickRandom(rng, cluster.ids);
    const skewsMs = swarm.mix("skews", [YEAR_MS, -YEAR_MS, -YEAR_MS, 0]);
    const faults = swarm.mix<(id: NodeId) => unknown>("faults of expiry", [
      (id) => world.crashNode(id),
      (id) => this.restart([id]),
      () => this.restart([this.wrongNode]),
      (id) => world.network.cut(id, pickRandom(rng, cluster.ids)),
      (id) => this.restartBesideWrongNode(id),
    ]);
    const table: readonly (readonly [number, (id: NodeId) => unknown])[] = [
      [4, (id) => this.put(id, "plain", `k${++this.count}`)],
      [4, (id) => this.put(id, "history", "k")],
      [3, (id) => this.put(id, "vault", "k")],
      [2, (id) => this.remove(id, "history", () => null)],
      [2, (id) => this.remove(id, "vault", (rows) => stampId(lockedIn(rows).at(-1) ?? 0))],
      [6, (id) => this.upload(id)],
      [5, (id) => sim.expire(id)],
      [3, () => this.setClock(pickRandom(rng, [0, ...skewsMs]))],
      [3, (id) => pickRandom(rng, faults)(id)],
      [2, () => this.mend()],
      [1, () => this.pass(nextBelow(rng, 60) * 3_600_000)],
      [2, () => runFor(world, nextBelow(rng, 4_000))],
    ];
    this.weighted = table.flatMap(([weight, action]) => Array(weight).fill(action));
    cluster.begin();
    this.createBuckets();
    world.addCheck(() => this.check());
  }

  act(): void {
    pickRandom(this.rng, this.weighted)(pickRandom(this.rng, this.sim.cluster.ids));
  }

  /**
   * Checks that everything expires. It skips over a year, since a wrong clock may have dated an item
   * that far ahead.
   */
  recover(): string | null {
    const { sim } = this;
    this.setClock(0);
    for (const days of [380, 2]) {
      this.pass(days * DAY_MS);
      sim.wait([sim.expire(this.wrongNode)]);
    }
    const [left] = this.living.keys();
    return left === undefined ? null : `S-late the ${left} has not ended`;
  }

  private check(): string | null {
    const { cluster, world } = this.sim;
    const newest = cluster.newest();
    const rows = cluster.versionAt(newest) > this.version ? cluster.rowsAt(newest) : null;
    if (rows === null) return null;
    this.version = rows.version;
    const nowMs = world.nowMs + this.skippedMs;
    const mortals = expiringItemsIn(rows);
    for (const [name, mortal] of mortals)
      if (!this.living.has(name)) this.living.set(name, { ...mortal, sinceMs: nowMs });
    for (const [name, { days, upload, sinceMs }] of this.living) {
      if (mortals.has(name)) continue;
      this.living.delete(name);
      const isCompleted = upload !== undefined && rows.has(rowKeys.completed(upload));
      if (!isCompleted && nowMs - sinceMs < days * DAY_MS - SLACK_MS)
        return `S-early the ${name} ended after ${((nowMs - sinceMs) / DAY_MS).toFixed(1)} of ${days} days`;
    }
    return null;
  }

  private createBuckets(): void {
    const { sim } = this;
    const rule = { mode: "COMPLIANCE", count: DAYS.retention, isYears: false } as const;
    for (const [bucket, rules] of Object.entries(RULES)) {
      const settings = [{ name: "lifecycle", json: JSON.stringify(rules) }];
      const lock = bucket === "vault" ? { rule } : null;
      const command = { by: "", bucket, isPublic: false, settings, lock };
      sim.wait([this.send(this.wrongNode, () => ({ kind: "create-bucket", ...command }))]);
    }
    const versioned = { kind: "set-bucket", versioning: "Enabled", isPublic: null } as const;
    sim.wait([
      this.send(this.wrongNode, (rows) => ({ ...versioned, ...inBucket(rows, "history") })),
    ]);
  }

  private send(id: NodeId, commandOf: (rows: S3Rows) => S3Command): SimS3Request {
    return this.sim.clients.operate(id, "write", function* (table) {
      return (yield* table.commit(table.deps.read(commandOf))).error || "200";
    });
  }

  private put(id: NodeId, bucket: BucketName, key: string): void {
    this.send(id, (rows) => ({ kind: "put", ...inBucket(rows, bucket), key, ...EMPTY_OBJECT }));
  }

  private remove(id: NodeId, bucket: BucketName, versionOf: (rows: S3Rows) => string | null): void {
    this.send(id, (rows) => ({
      kind: "delete",
      via: null,
      ...inBucket(rows, bucket),
      items: [deletionOf("k", versionOf(rows))],
      agreedMs: null,
      bypasses: null,
    }));
  }

  private upload(id: NodeId): void {
    const [step, pick, number] = [nextBelow(this.rng, 5), nextBelow(this.rng, 99), ++this.count];
    this.send(id, (rows) => {
      const uploads = uploadsIn(rows);
      const open = step < 2 ? undefined : uploads[pick % uploads.length];
      const named = { ...inBucket(rows, "plain"), ...EMPTY_OBJECT };
      if (open === undefined) {
        const key = `${pick % 2 === 0 ? "ruled" : "idle"}${number}`;
        return {
          kind: "begin",
          ...named,
          key,
          algorithm: "",
          isFullObject: false,
          isReducedAsked: false,
        };
      }
      return step < 4
        ? { kind: "part", ...named, ...open, number, isEncrypted: false }
        : { kind: "complete", ...named, ...open, parts: PartList.of(partsIn(rows, open.upload)) };
    });
  }

  private setClock(skewMs: number): void {
    this.sim.world.skewClock(this.wrongNode, skewMs - this.skewMs);
    this.skewMs = skewMs;
  }

  private restart(ids: readonly NodeId[]): void {
    const { world } = this.sim;
    for (const id of ids) world.crashNode(id);
    for (const id of ids) world.startNode(id);
  }

  /** A node forgets the agreed time, and then reaches too few others to outvote the wrong clock. */
  private restartBesideWrongNode(id: NodeId): void {
    const { world, cluster } = this.sim;
    const others = cluster.ids.filter((each) => each !== id && each !== this.wrongNode);
    if (this.skewMs === 0) this.setClock(pickRandom(this.rng, [YEAR_MS, -YEAR_MS]));
    this.mend();
    for (const other of others.slice(0, (cluster.ids.length - 1) / 2)) world.crashNode(other);
    this.restart([id]);
    runFor(world, READY_MS / 10, () => cluster.isGateOpen(id));
    this.put(id, "plain", `k${++this.count}`);
  }

  private mend(): void {
    const { world, cluster } = this.sim;
    healLinks(world);
    for (const id of cluster.ids) {
      healNode(world, id);
      world.startNode(id);
    }
  }

  /** Skips time. Pending commands are decided first, since none dated before the jump may be chosen after it. */
  private pass(ms: number): void {
    const { world, cluster } = this.sim;
    const settle = (): void => {
      this.restart(cluster.ids);
      runFor(world, READY_MS, () => cluster.ids.every((id) => cluster.isGateOpen(id)));
    };
    this.mend();
    settle();
    this.skippedMs += ms;
    for (const id of cluster.ids) world.skewClock(id, ms);
    settle();
  }
}

export function runExpirySeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x4578_7069);
  const drawnCount = pickRandom(rng, [3, 3, 3, 4, 5]);
  const sim = new S3Sim({
    seed,
    nodeCount: how.nodeCount ?? drawnCount,
    settings: { uploadExpiryMs: DAYS.idle * DAY_MS },
  });
  const begin = (): SeedPart => new ExpiryRun(sim, rng, new Swarm(seed));
  return runSeed(sim.world, how, { seed, rng, events: EVENTS_MAX, driftMax: 50, begin });
}
