/**
 * One random run of access control. Keys, users, groups, policies, ACLs and locks change, by the root key
 * and by whoever else tries, while one node at a time is cut off, paused or down. Every credential that
 * was ever made, and a stranger, then try all nodes, and `referee.ts` judges each response.
 */

import { BrokenInvariant } from "../../base/invariant.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import { SEGMENT_BYTES } from "../../s3/metadata/segments.ts";
import { S3Sim } from "../s3/simulation.ts";
import type { SeedOptions, SeedReport } from "../seeds/seed-options.ts";
import { healLinks, healNode, runSeed, type SeedPart } from "../seeds/seed-run.ts";
import { Swarm } from "../seeds/swarm.ts";
import { runFor } from "../world/steer.ts";
import { DataChanges, LOCKED_BUCKET, OBJECT_PATHS } from "./data-changes.ts";
import {
  createPlainKey,
  IdentityChanges,
  revokePlainKey,
  updatePlainKey,
} from "./identity-changes.ts";
import { type Credential, PRIVATE_BUCKET, PUBLIC_BUCKET } from "./model.ts";
import { heardOf, Probes, SCRATCH, UPLOAD_PATH } from "./probes.ts";
import { Referee } from "./referee.ts";
import { GROUPS, POLICIES } from "./rules.ts";

const EVENTS_MAX = 9_000;
/** With this many nodes, a majority has the right time although one clock is wrong and one node is down. */
const WRONG_CLOCK_NODES_MIN = 5;
const WRONG_CLOCK_MS = -600_000;
const SLOW_BODY_MS = 600;
/** A simulated listener looks for changes once a second. */
const LISTEN_MS = 1_500;
const QUIET_MS = 5_000;

type Step = () => unknown;

export function runAccessSeed(seed: number, how: SeedOptions = {}): SeedReport {
  const rng = prng(seed ^ 0x6163_6365);
  const swarm = new Swarm(seed);
  const sim = new S3Sim({
    seed,
    nodeCount: how.nodeCount ?? swarm.deal("nodes", [3, 3, 3, 5]),
    keep: "random",
    // A block of an encrypted chunk holds whole segments.
    settings: { blockBytes: SEGMENT_BYTES, inlineBytes: 64 },
  });
  const begin = (): SeedPart => new AccessPart(sim, rng, swarm);
  return runSeed(sim.world, how, {
    seed,
    rng,
    events: EVENTS_MAX,
    driftMax: 20,
    driftMs: 500,
    begin,
  });
}

class AccessPart implements SeedPart {
  private readonly referee: Referee;
  private readonly data: DataChanges;
  private readonly rng: Prng;
  private readonly changes: readonly Step[];
  private readonly attempts: readonly ((by: IdentityChanges) => void)[];
  private readonly probes: readonly ((by: Probes) => void)[];
  private uploadId = "";

  constructor(sim: S3Sim, rng: Prng, swarm: Swarm) {
    const { cluster, world } = sim;
    cluster.begin();
    const referee = new Referee(sim, rng);
    const data = new DataChanges(referee);
    this.referee = referee;
    this.data = data;
    this.rng = rng;
    this.attempts = [
      (by) => by.setPolicy(),
      (by) => by.addUser(),
      (by) => by.saveUser(),
      (by) => by.saveGroup(),
      (by) => by.setUserStatus(),
      (by) => by.setGroupStatus(),
      (by) => by.addAccount(),
      (by) => by.takeOverAccount(),
      (by) => by.setAccountStatus(),
      (by) => by.assumeRole(),
    ];
    const byRoot = (): void => pickRandom(rng, this.attempts)(this.asRoot());
    this.changes = swarm
      .mix<Step>("changes of access", [
        () => this.asRoot().setPolicy(),
        () => this.asRoot().removeUser(),
        () => this.asRoot().saveStaleGroup(),
        () => this.changePlainKey(),
        () => data.put(),
        () => data.copy(),
        () => data.deleteByForce(referee.anySender()),
        () => data.switchAcls(),
        () => data.setBucketPolicy(),
        () => data.useLock(),
        () => this.endDuringUpload(),
        () => this.listen(),
      ])
      .flatMap((step) => [step, byRoot]);
    this.probes = [
      ...Array<(by: Probes) => void>(6).fill((by) => by.get()),
      (by) => by.put(),
      (by) => by.part(),
      (by) => by.postForm(),
      (by) => by.remove(),
      (by) => by.copy(),
      (by) => by.copyPart(this.uploadId),
      (by) => by.list(),
      (by) => by.list(),
      (by) => by.totals(),
      (by) => by.askAccess(),
      (by) => by.createBucket(),
      (by) => by.createBucket(),
      (by) => pickRandom(rng, [by.missingBucket, by.swapSecret, by.forceUnsigned]).call(by),
    ];
    this.setUp();
    if (cluster.ids.length >= WRONG_CLOCK_NODES_MIN)
      world.node(pickRandom(rng, cluster.ids)).clockSkewMs = WRONG_CLOCK_MS;
  }

  act(): void {
    const { referee, rng } = this;
    if (!referee.isCertain) {
      // Only time is left to pass, and without it a quiet world would never reach its last event.
      runFor(referee.sim.world, QUIET_MS);
      return;
    }
    const kind = nextBelow(rng, 100);
    if (kind < 6) this.switchFault();
    else if (kind < 9) runFor(referee.sim.world, nextBelow(rng, 3_000));
    else if (kind < 40) pickRandom(rng, this.changes)();
    else if (kind < 70)
      for (let left = 3; left > 0; left--)
        pickRandom(rng, this.attempts)(new IdentityChanges(referee, referee.anyCredential()));
    this.probe(5);
    referee.judge();
  }

  recover(): string | null {
    this.mend();
    this.referee.awaitProbes();
    if (this.referee.isCertain) this.probe(40);
    this.referee.awaitProbes();
    return null;
  }

  private setUp(): void {
    const { data, referee } = this;
    const root = this.asRoot();
    referee.sim.wait([
      referee.sim.clientsOf(PUBLIC_BUCKET).createBucket(referee.sim.cluster.newest(), true),
    ]);
    data.byRoot(
      {
        method: "PUT",
        path: LOCKED_BUCKET,
        headers: { "x-amz-bucket-object-lock-enabled": "true" },
      },
      () => {},
    );
    data.byRoot({ method: "POST", path: UPLOAD_PATH, query: { uploads: "" } }, ({ body }) => {
      this.uploadId = parseXml(body, "InitiateMultipartUploadResult").required("UploadId");
    });
    for (const path of OBJECT_PATHS) data.put(path);
    for (const name of POLICIES) root.setPolicy(name);
    for (const name of ["ada", "bob"]) root.addUser(name);
    for (const name of GROUPS) root.saveGroup(name);
    createPlainKey(referee);
    for (const credential of referee.model.credentials.slice(1)) {
      new IdentityChanges(referee, credential).assumeRole();
      root.addAccount();
    }
  }

  private asRoot(): IdentityChanges {
    return new IdentityChanges(this.referee, this.referee.model.root);
  }

  private probe(count: number): void {
    for (let left = count; left > 0; left--)
      pickRandom(this.rng, this.probes)(new Probes(this.referee, this.referee.anySender()));
  }

  private changePlainKey(): void {
    const { referee, rng } = this;
    const keys = referee.model.existing("plain");
    if (keys.length === 0 || nextChance(rng, 0.1)) createPlainKey(referee);
    else (nextChance(rng, 0.1) ? revokePlainKey : updatePlainKey)(referee, pickRandom(rng, keys));
  }

  private end({ holder }: Credential): void {
    const ended = holder.kind === "session" ? holder.parent : holder;
    if (ended?.kind === "user") this.asRoot().setUserStatus(ended, true);
    else if (ended?.kind === "account") this.asRoot().setAccountStatus(ended, true);
    else if (ended?.kind === "plain" && !ended.isDeleted) revokePlainKey(this.referee, ended);
  }

  /** An upload that has begun ends with its key. */
  private endDuringUpload(): void {
    const { referee } = this;
    const { model } = referee;
    const ask = { action: "PutObject", bucket: PRIVATE_BUCKET, key: `a/${SCRATCH}` };
    const writers = model.credentials
      .slice(1)
      .filter((each) => model.may(each, ask, referee.nowMs));
    if (writers.length === 0) return;
    const by = pickRandom(this.rng, writers);
    const request = {
      method: "PUT",
      path: `${ask.bucket}/${ask.key}`,
      body: SCRATCH,
      by,
      bodyDelayMs: SLOW_BODY_MS,
    };
    const awaitResponse = referee.begin({ text: "slow PUT", request });
    const bodyMs = referee.nowMs + SLOW_BODY_MS;
    runFor(referee.sim.world, SLOW_BODY_MS / 10);
    this.end(by);
    // The time is left out, since an upload outlasts the expiry of its key.
    const hasEnded = referee.nowMs < bodyMs && !model.works(by, 0);
    if (awaitResponse()?.error === null && hasEnded)
      throw new BrokenInvariant(
        `A-open a PUT by ${by.accessKey} was stored after that key had ended`,
      );
  }

  /** A listener hears only of what it may list and read, by the rights that it has by then. */
  private listen(): void {
    const { referee, rng } = this;
    const { model } = referee;
    const mayList = (each: Credential): boolean =>
      ["a/", "b/"].some((key) =>
        model.may(each, { action: "ListBucket", bucket: PRIVATE_BUCKET, key }, referee.nowMs),
      );
    const listers = model.credentials.slice(1).filter(mayList);
    const by =
      listers.length > 0 && nextChance(rng, 0.7)
        ? pickRandom(rng, listers)
        : referee.anyCredential();
    const query = { events: "s3:ObjectCreated:*", prefix: pickRandom(rng, ["", "a/", "b/"]) };
    const request = { method: "GET", path: PRIVATE_BUCKET, query, by, stayMs: LISTEN_MS };
    const awaitResponse = referee.begin({ text: "listen", request });
    runFor(referee.sim.world, LISTEN_MS / 10);
    if (by.holder.kind === "plain" && !by.holder.isDeleted) updatePlainKey(referee, by.holder);
    else this.asRoot().setPolicy();
    const sinceMs = referee.nowMs;
    for (const path of OBJECT_PATHS.slice(0, 2)) this.data.put(path);
    const response = awaitResponse();
    if (response?.status !== 200 || !referee.isCertain) return;
    for (const { key, hasMetadata } of heardOf(response).filter(
      ({ key }) => !key.includes(SCRATCH),
    )) {
      // A listener's key is checked for its expiry only now and then.
      const hadRight = (action: string): boolean =>
        referee
          .timesSince(sinceMs)
          .some((ms) => model.may(by, { action, bucket: PRIVATE_BUCKET, key }, ms));
      if (!hadRight("ListBucket") || (hasMetadata && !hadRight("GetObject")))
        throw new BrokenInvariant(
          `A-shown the listener ${by.accessKey} was told too much of ${key}`,
        );
    }
  }

  private switchFault(): void {
    const { referee, rng } = this;
    const { cluster, world } = referee.sim;
    if (referee.victim !== null) {
      this.mend();
      return;
    }
    const victim = pickRandom(rng, cluster.ids);
    const kind = pickRandom(rng, ["cut", "cut", "pause", "crash"]);
    referee.victim = victim;
    if (kind === "pause") world.pauseNode(victim);
    else if (kind === "crash") world.crashNode(victim);
    else
      for (const id of cluster.ids.filter((each) => each !== victim)) {
        world.network.cut(id, victim);
        world.network.cut(victim, id);
      }
  }

  /** Ends the fault. The next probes meet a node that has missed changes. */
  private mend(): void {
    const { referee } = this;
    const { victim, sim } = referee;
    if (victim === null) return;
    healLinks(sim.world);
    healNode(sim.world, victim);
    sim.world.startNode(victim);
    this.probe(5);
    referee.victim = null;
    referee.awaitProbes();
  }
}
