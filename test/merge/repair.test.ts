/**
 * Scrubbing, mending and fetching a copy of the log, on the disks of a simulated cluster: any one
 * row can be damaged, and a piece from another node is stored only if it proves itself.
 */
import { describe, expect, setDefaultTimeout, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { bundleOf } from "../../src/engine/log/entry.ts";
import { findEntries } from "../../src/engine/merge/find.ts";
import { readEdge, rows } from "../../src/engine/merge/records.ts";
import { chooseTarget, fetchCopy, survey } from "../../src/engine/merge/repair/fetch-copy.ts";
import { mendLog } from "../../src/engine/merge/repair/mend.ts";
import type { Finding, RepairPorts } from "../../src/engine/merge/repair/ports.ts";
import { scrubLog, tagOf } from "../../src/engine/merge/repair/scrub.ts";
import { MergeCluster } from "../../src/engine/sim/merge/world.ts";
import { applyFlush, DiskSnapshot, emptyDisk, flipBit } from "../../src/engine/sim/world/disk.ts";
import { logKeys } from "../../src/engine/store/keys.ts";
import { treeIterate } from "../../src/engine/store/tree.ts";
import type { Answer } from "../../src/engine/wire/messages.ts";
import { bundle, hashesOf, names, P, range } from "./fixture.ts";

setDefaultTimeout(60_000);

const [S, F] = [nodeId("s"), nodeId("f")];

class Cluster extends MergeCluster {
  size = 0;
  /** Changes what a peer answers. */
  tamper = (_peer: NodeId, answer: Answer): Answer => answer;

  constructor(size: number) {
    const roles = { storages: names("p,s"), secondaries: [S], frontends: names("f,p,s") };
    const knobs = { backupquorum: 1, storagequorum: 2, cosign: "prefer" } as const;
    super({ seed: 1, recording: false, shape: { primary: P, ...roles, ...knobs } });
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
    return all.filter(([key]) => tags?.includes(tagOf(key)) ?? true);
  }

  flip(id: NodeId, key: Uint8Array): void {
    this.world.node(id).disk = flipBit(this.world.node(id).disk, "log", key, 20);
  }

  ports(id: NodeId): RepairPorts {
    const node = this.world.node(id);
    return {
      config: { ...this.config(id), boot: "repair" },
      read: (look) =>
        look(
          Object.assign(this.snap(id), {
            *logKeys(from: Uint8Array) {
              for (const [key] of treeIterate(node.disk.dbs.log, from)) yield key;
            },
          }),
        ),
      write: async (batch) => {
        node.disk = applyFlush(node.disk, { change: "commit", db: "log", batch });
      },
      ask: async (peer, body) => {
        const call = this.world.request(peer, body, undefined, id);
        while (call.state === "waiting" && this.world.step());
        return call.body === null ? null : this.tamper(peer, call.body as Answer);
      },
      pause: async () => {},
      nowMs: () => this.world.nowMs,
    };
  }

  async scrub(id: NodeId): Promise<readonly Finding[]> {
    return (await scrubLog(this.ports(id))).findings;
  }

  /** Scrubs and mends once. Returns what must wait. */
  async mend(id: NodeId): Promise<string[]> {
    const findings = await this.scrub(id);
    expect(findings).not.toEqual([]);
    const left = await mendLog(this.ports(id), findings, async (work) => {
      this.world.crashNode(id);
      const result = await work();
      this.world.startNode(id);
      return result;
    });
    return left.map(({ detail }) => detail);
  }

  /** Every entry is signed once, in its place, and every copy is intact and the same. */
  async mustBeWhole(): Promise<void> {
    this.round();
    for (const id of [P, S, F]) {
      expect(await this.scrub(id)).toEqual([]);
      expect(rows.published(this.snap(id), this.config(id).log)?.size).toBe(this.size);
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
  ])(
    "an old and the newest row of each kind on %s, with entries on their way",
    async (id, tags) => {
      const cluster = new Cluster(1_100);
      expect([...new Set(cluster.rowsOf(id).map(([key]) => tagOf(key)))].join("")).toBe(tags);
      // The first receipts have lost their pending row by then, which only a rebuild would mend.
      for (const tag of tags)
        for (const at of [tag === "r" ? 1 : 0, -1]) {
          cluster.add(2);
          cluster.round(2);
          cluster.flip(id, cluster.rowsOf(id, tag).at(at)![0]);
          if (tag === "q" && at === -1) {
            expect(await cluster.mend(id)).toEqual([expect.stringContaining("not signed yet")]);
            cluster.round();
          }
          expect([tag, await cluster.mend(id)]).toEqual([tag, []]);
          await cluster.mustBeWhole();
        }
    },
  );

  test("the primary's newest entries, which no copy has yet, come from a storage node", async () => {
    const cluster = new Cluster(400);
    const { log } = cluster.config(P);
    cluster.add(3);
    cluster.round(2);
    cluster.flip(P, logKeys.tail(log, 401));
    cluster.flip(P, logKeys.pending(log, 400));
    expect(await cluster.mend(P)).toEqual([expect.stringContaining("not signed yet")]);
    cluster.round();
    expect(await cluster.mend(P)).toEqual([]);
    await cluster.mustBeWhole();
  });

  test("wrong entries with a right checksum are found, and a lying copy is passed over", async () => {
    const cluster = new Cluster(600);
    const { log } = cluster.config(F);
    const value = bundleOf(range(0, 256).map((i) => utf8(`forged ${i}`)));
    await cluster.ports(F).write([{ op: "put", key: logKeys.bundle(log, 1), value }]);
    cluster.flip(F, logKeys.order(log, 0));
    cluster.flip(F, logKeys.bundle(log, 0));
    const before = cluster.rowsOf(F);
    cluster.tamper = (_, answer) => lie(answer);
    expect(await cluster.mend(F)).toEqual([
      "tile/0/000 (entries 0 to 255) is unreadable",
      "tile/entries/001 (entries 256 to 511) does not lead to the root",
    ]);
    expect(cluster.rowsOf(F)).toEqual(before);
    cluster.tamper = (peer, answer) => (peer === S ? lie(answer) : answer);
    expect(await cluster.mend(F)).toEqual([]);
    await cluster.mustBeWhole();
  });
});

describe("fetching a whole copy", () => {
  async function fetched(cluster: Cluster, id: NodeId): Promise<void> {
    cluster.world.crashNode(id);
    cluster.world.node(id).disk = emptyDisk;
    const ports = cluster.ports(id);
    await fetchCopy(ports, chooseTarget(ports.config, await survey(ports), null)!);
    cluster.world.startNode(id);
  }

  test("three levels of tiles arrive as they are elsewhere, although the first copy lies", async () => {
    const cluster = new Cluster(65_536 + 256 + 7);
    const heads = cluster.rowsOf(F, "h").map(([key]) => key);
    cluster.tamper = (peer, answer) => (peer === S ? lie(answer) : answer);
    await fetched(cluster, F);
    expect(cluster.rowsOf(F, "h").map(([key]) => key)).toEqual(heads);
    expect(rows.published(cluster.snap(F), cluster.config(F).log)?.size).toBe(cluster.size);
    await cluster.mustBeWhole();
  });

  test("the primary takes what a secondary has verified beyond the signed size", async () => {
    const cluster = new Cluster(400);
    cluster.add(5);
    cluster.round(3);
    await fetched(cluster, P);
    const { log } = cluster.config(P);
    expect(readEdge(cluster.snap(P), log).size).toBe(405);
    expect(rows.published(cluster.snap(P), log)?.size).toBe(400);
    expect(await cluster.scrub(P)).toEqual([]);
  });

  test("a promoted primary does not count copies that are still in an older epoch", async () => {
    const ports = new Cluster(10).ports(P);
    expect([...(await survey(ports)).copies.keys()]).toContain(S);
    const { copies, missing } = await survey({ ...ports, config: { ...ports.config, epoch: 2 } });
    expect([copies.size, missing]).toEqual([0, expect.arrayContaining([S])]);
  });

  test("there is no target if no copy has what was signed, and no copy of a fork", async () => {
    const cluster = new Cluster(400);
    const ports = cluster.ports(P);
    const others = await survey(ports);
    const root = new Uint8Array(32);
    expect(chooseTarget(ports.config, others, { size: 401, root })).toBe(null);
    const target = chooseTarget(ports.config, others, null)!;
    cluster.world.node(P).disk = emptyDisk;
    await expect(fetchCopy(ports, { ...target, signed: { size: 9, root } })).rejects.toMatchObject({
      code: "LOG_ROOT_MISMATCH",
    });
    expect(readEdge(cluster.snap(P), ports.config.log).size).toBe(0);
  });
});
