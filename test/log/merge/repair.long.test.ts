/**
 * Scrubbing, mending and fetching a copy of the log, on the disks of a simulated cluster: any one
 * row can be damaged, and a piece from another node is stored only if it proves itself.
 */
import { describe, expect, test } from "bun:test";
import { utf8 } from "../../../src/engine/base/bytes.ts";
import { type NodeId, nodeId } from "../../../src/engine/base/ids.ts";
import { spawn } from "../../../src/engine/host/task.ts";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { findEntries } from "../../../src/engine/log/merge/find.ts";
import { mergeRows, readEdge } from "../../../src/engine/log/merge/records.ts";
import {
  chooseTarget,
  fetchCopy,
  surveyCopies,
} from "../../../src/engine/log/merge/repair/fetch-copy.ts";
import type { LogFinding } from "../../../src/engine/log/merge/repair/findings.ts";
import { repairLog } from "../../../src/engine/log/merge/repair/in-place.ts";
import { salvagePending } from "../../../src/engine/log/merge/repair/salvage.ts";
import { keyTagOf, scrubLog } from "../../../src/engine/log/merge/repair/scrub.ts";
import { type RepairWork, runRepair } from "../../../src/engine/sim/log/repair.ts";
import { MergeCluster } from "../../../src/engine/sim/log/world.ts";
import {
  applyFlush,
  DiskSnapshot,
  emptyDisk,
  flipBit,
} from "../../../src/engine/sim/world/disk.ts";
import { logKeys } from "../../../src/engine/store/keys.ts";
import { treeIterate } from "../../../src/engine/store/tree.ts";
import { payloadOf } from "../../../src/engine/store/value.ts";
import type { Answer } from "../../../src/engine/wire/messages.ts";
import { onlyComputes } from "../../only-computes.ts";
import { bundle, hashesOf, names, P, range } from "./fixture.ts";

onlyComputes();

const [S, F] = [nodeId("s"), nodeId("f")];

class Cluster extends MergeCluster {
  size = 0;
  /** Changes what a peer answers. */
  tamper = (_peer: NodeId, answer: Answer): Answer => answer;

  constructor(size: number, format = {}) {
    const roles = { storages: names("p,s"), secondaries: [S], frontends: names("f,p,s") };
    const knobs = { backupquorum: 1, storagequorum: 2, cosign: "prefer" } as const;
    super({ seed: 1, recording: false, shape: { primary: P, ...roles, ...knobs, ...format } });
    this.startNodes();
    this.init();
    while (this.size < size) this.add(Math.min(size - this.size, 40_000));
    this.round();
  }

  add(count: number): void {
    const call = this.world.request(S, {
      kind: "add",
      receipts: "batch",
      bundle: bundle(...range(this.size, this.size + count)),
    });
    while (call.state === "waiting" && this.world.step());
    expect(call.body).toMatchObject({ kind: "added" });
    this.size += count;
  }

  round(stepCount = 4): void {
    for (const steps of this.roundSteps.slice(0, stepCount)) this.runSteps(steps);
  }

  snap(id: NodeId): DiskSnapshot {
    return new DiskSnapshot(this.world.node(id).disk, id);
  }

  rowsOf(id: NodeId, tags?: string): (readonly [Uint8Array, Uint8Array])[] {
    const all = [...treeIterate(this.world.node(id).disk.dbs.log)];
    return all.filter(([key]) => tags?.includes(keyTagOf(key)) ?? true);
  }

  flip(id: NodeId, key: Uint8Array): void {
    this.world.node(id).disk = flipBit(this.world.node(id).disk, "log", key, 20);
  }

  /** Runs a task of the repair on the simulated host. */
  repair<T>(id: NodeId, work: RepairWork<T>): T {
    return runRepair(this, id, (run, exclusively) => {
      const [ask, { tamper }] = [run.request.bind(run), this];
      run.request = function* (peer, body) {
        const answer = yield* ask(peer, body);
        return answer && tamper(peer, answer);
      };
      return work(run, exclusively);
    });
  }

  scrub(id: NodeId): readonly LogFinding[] {
    return this.repair(id, (run) => scrubLog(run)).findings;
  }

  /** Scrubs and mends once. Returns what must wait. */
  mend(id: NodeId): string[] {
    const findings = this.scrub(id);
    expect(findings).not.toEqual([]);
    const left = this.repair(id, (run, exclusively) => repairLog(run, findings, exclusively));
    return left.map(({ detail }) => detail);
  }

  /** Every entry is signed once, in its place, and every copy is intact and the same. */
  mustBeWhole(): void {
    this.round();
    for (const id of [P, S, F]) {
      expect(this.scrub(id)).toEqual([]);
      expect(mergeRows.published(this.snap(id), this.config(id).log)?.size).toBe(this.size);
      const some = [0, 300, this.size - 1];
      expect(findEntries(this.snap(id), this.config(id), hashesOf(...some)).indexes).toEqual(some);
      expect(Bun.deepEquals(this.rowsOf(id, "abeot"), this.rowsOf(P, "abeot"))).toBe(true);
    }
  }
}

/** Flips the last bit of every piece. */
const lie = (answer: Answer): Answer =>
  answer.kind === "copy.piece"
    ? { ...answer, bytes: answer.bytes.with(-1, answer.bytes.at(-1)! ^ 1) }
    : answer;

describe("mending in place", () => {
  test.each([
    [P, "abcehijknopqrtv"],
    [S, "abefghijnopqrty"],
  ])("an old and the newest row of each kind on %s, with entries on their way", (id, tags) => {
    const cluster = new Cluster(1_100);
    expect([...new Set(cluster.rowsOf(id).map(([key]) => keyTagOf(key)))].join("")).toBe(tags);
    // The first receipts have lost their pending row by then, which only a rebuild would mend.
    for (const tag of tags)
      for (const at of [tag === "r" ? 1 : 0, -1]) {
        cluster.add(2);
        cluster.round(2);
        cluster.flip(id, cluster.rowsOf(id, tag).at(at)![0]);
        if (tag === "q" && at === -1) {
          expect(cluster.mend(id)).toEqual([expect.stringContaining("not signed yet")]);
          cluster.round();
        }
        expect([tag, cluster.mend(id)]).toEqual([tag, []]);
        cluster.mustBeWhole();
      }
  });

  test("the primary's newest entries, which no copy has yet, come from a storage node", () => {
    const cluster = new Cluster(400);
    const { log } = cluster.config(P);
    cluster.add(3);
    cluster.round(2);
    cluster.flip(P, logKeys.tail(log, 401));
    cluster.flip(P, logKeys.pending(log, 400));
    expect(cluster.mend(P)).toEqual([expect.stringContaining("not signed yet")]);
    cluster.round();
    expect(cluster.mend(P)).toEqual([]);
    cluster.mustBeWhole();
  });

  test("wrong entries with a right checksum are found, and a lying copy is passed over", () => {
    const cluster = new Cluster(600);
    const { log } = cluster.config(F);
    const value = encodeBundle(range(0, 256).map((i) => utf8(`forged ${i}`)));
    const batch = [{ op: "put", key: logKeys.bundle(log, 1), value }] as const;
    cluster.world.changeDisk(F, (disk) => applyFlush(disk, { change: "commit", db: "log", batch }));
    cluster.flip(F, logKeys.order(log, 0));
    cluster.flip(F, logKeys.bundle(log, 0));
    const before = cluster.rowsOf(F);
    cluster.tamper = (_, answer) => lie(answer);
    expect(cluster.mend(F)).toEqual([
      "tile/0/000 (entries 0 to 255) is unreadable",
      "tile/entries/001 (entries 256 to 511) does not lead to the root",
    ]);
    expect(cluster.rowsOf(F)).toEqual(before);
    cluster.tamper = (peer, answer) => (peer === S ? lie(answer) : answer);
    expect(cluster.mend(F)).toEqual([]);
    cluster.mustBeWhole();
  });
});

describe("faults during a repair", () => {
  /** Damage to a full bundle, which is mended beside the merge, and to rows that need it stopped. */
  function damaged(id: NodeId): Cluster {
    const cluster = new Cluster(600);
    const { log } = cluster.config(id);
    for (const key of [logKeys.bundle(log, 1), logKeys.tail(log, 599), logKeys.published(log)])
      cluster.flip(id, key);
    return cluster;
  }

  test.each([P, S])("after a power cut of %s at any step, the next repair finishes it", (id) => {
    for (let nth = 1; ; nth++) {
      const cluster = damaged(id);
      const { world } = cluster;
      const findings = cluster.scrub(id);
      world.crashAt({ nth, scope: "cluster" });
      const repair = () => cluster.repair(id, (run, alone) => repairLog(run, findings, alone));
      const isDone = unlessUnavailable(repair) !== null;
      if (isDone && world.crashPointCount > 0) return expect(nth).toBeGreaterThan(8);
      for (const each of cluster.nodeIds) world.crashNode(each);
      cluster.startNodes();
      if (cluster.scrub(id).length > 0) expect([nth, cluster.mend(id)]).toEqual([nth, []]);
      cluster.mustBeWhole();
    }
  });

  test("a copy that is cut off is given up on, and the next one is asked", () => {
    const cluster = damaged(F);
    cluster.world.network.cut(F, S);
    expect(cluster.mend(F)).toEqual([]);
    expect(cluster.scrub(F)).toEqual([]);
  });

  test("a run that is stopped ends its wait for a silent copy at once", () => {
    const cluster = new Cluster(10);
    cluster.world.pauseNode(S);
    const startedMs = cluster.world.nowMs;
    const stopped: RepairWork<unknown> = function* (run) {
      const asking = spawn(surveyCopies(run));
      run.stop();
      return yield* asking;
    };
    expect(() => cluster.repair(F, stopped)).toThrow("this node is stopping");
    expect(cluster.world.nowMs).toBe(startedMs);
  });
});

function unlessUnavailable<T>(work: () => T): T | null {
  try {
    return work();
  } catch (error) {
    expect(error).toMatchObject({ code: "UNAVAILABLE" });
    return null;
  }
}

describe("fetching a whole copy", () => {
  function fetched(cluster: Cluster, id: NodeId): void {
    cluster.world.crashNode(id);
    cluster.world.node(id).disk = emptyDisk;
    const target = chooseTarget(cluster.config(id), cluster.repair(id, surveyCopies), null)!;
    cluster.repair(id, (run) => fetchCopy(run, target));
    cluster.world.startNode(id);
  }

  test("three levels of tiles arrive as they are elsewhere, although the first copy lies", () => {
    const cluster = new Cluster(65_536 + 256 + 7);
    const heads = cluster.rowsOf(F, "h").map(([key]) => key);
    cluster.tamper = (peer, answer) => (peer === S ? lie(answer) : answer);
    fetched(cluster, F);
    expect(cluster.rowsOf(F, "h").map(([key]) => key)).toEqual(heads);
    expect(mergeRows.published(cluster.snap(F), cluster.config(F).log)?.size).toBe(cluster.size);
    cluster.mustBeWhole();
  });

  test("the primary takes what a secondary has verified beyond the signed size", () => {
    const cluster = new Cluster(400);
    cluster.add(5);
    cluster.round(3);
    fetched(cluster, P);
    const { log } = cluster.config(P);
    expect(readEdge(cluster.snap(P), log).size).toBe(405);
    expect(mergeRows.published(cluster.snap(P), log)?.size).toBe(400);
    expect(cluster.scrub(P)).toEqual([]);
  });

  test("a promoted primary does not count copies that are still in an older epoch", () => {
    const cluster = new Cluster(10);
    expect([...cluster.repair(P, surveyCopies).copies.keys()]).toContain(S);
    const promoted = { ...cluster.config(P), epoch: 2 };
    cluster.config = () => promoted;
    const { copies, missing } = cluster.repair(P, surveyCopies);
    expect([copies.size, missing]).toEqual([0, expect.arrayContaining([S])]);
  });

  test("there is no target if no copy has what was signed, and no copy of a fork", () => {
    const cluster = new Cluster(400);
    const config = cluster.config(P);
    const others = cluster.repair(P, surveyCopies);
    const root = new Uint8Array(32);
    expect(chooseTarget(config, others, { size: 401, root })).toBe(null);
    const target = chooseTarget(config, others, null)!;
    cluster.world.node(P).disk = emptyDisk;
    expect(() =>
      cluster.repair(P, (run) => fetchCopy(run, { ...target, signed: { size: 9, root } })),
    ).toThrow(expect.objectContaining({ code: "LOG_ROOT_MISMATCH" }));
    expect(readEdge(cluster.snap(P), config.log).size).toBe(0);
  });
});

describe("format 2", () => {
  const withSpare = () => {
    const cluster = new Cluster(600, { largeCount: 64 });
    cluster.add(300);
    expect(cluster.scrub(P)).toEqual([]);
    return cluster;
  };

  test.each([
    ["a spare", P, "w"],
    ["the tail of the primary's index", P, "i"],
    ["the tail of a copy's index", S, "i"],
    ["the tail of a storage node's index", S, "j"],
    ["a tile below a tail", P, "o"],
    ["a receipt row below a tail", S, "r"],
  ])("%s is mended, and repeats are still found", (_, id, tag) => {
    const cluster = withSpare();
    cluster.flip(id, cluster.rowsOf(id, tag).at(-1)[0]);
    expect(cluster.mend(id)).toEqual([]);
    cluster.round();
    cluster.world.request(P, { kind: "add", bundle: bundle(...range(0, 900)) });
    cluster.add(100);
    cluster.mustBeWhole();
  });

  test("a rebuilt log keeps its spares", () => {
    const cluster = withSpare();
    const spares = () => cluster.rowsOf(P, "w").map(([key, stored]) => [key, payloadOf(stored)]);
    const before = spares();
    expect(before).not.toBeEmpty();
    cluster.world.node(P).disk = emptyDisk;
    cluster.repair(P, (run) => salvagePending(run, before));
    expect(spares()).toEqual(before);
  });
});
