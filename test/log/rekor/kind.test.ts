/** The switch to a Rekor log: the members' pledges, and what each node takes meanwhile, on rows in memory. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Op } from "../../../src/engine/base/effects.ts";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { CLIENT, type NodeId } from "../../../src/engine/base/ids.ts";
import type { SurveyedNode } from "../../../src/engine/health/machines.ts";
import { rekorFindings } from "../../../src/engine/health/rekor.ts";
import { Future, spawn } from "../../../src/engine/host/task.ts";
import { mergeRows } from "../../../src/engine/log/merge/records.ts";
import {
  holdsLogEntries,
  type LogKind,
  type LogKindParts,
  LogKindWatch,
} from "../../../src/engine/operations/log/kind-watch.ts";
import { invitationRow, putMap } from "../../../src/engine/paxos/cluster/cluster-map.ts";
import { mapOf } from "../../../src/engine/paxos/services/cluster.ts";
import { whyFormatTooNew } from "../../../src/engine/paxos/services/formats.ts";
import { logService } from "../../../src/engine/paxos/services/log.ts";
import { LOG_KIND_KEYS, logKindIn } from "../../../src/engine/paxos/services/log-kind.ts";
import { addToOverlay, overlayOps } from "../../../src/engine/paxos/services/overlay.ts";
import { registerRecord } from "../../../src/engine/paxos/services/register.ts";
import { evaluate } from "../../../src/engine/paxos/services/services.ts";
import { overlaid } from "../../../src/engine/paxos/services/view.ts";
import { hasAudits } from "../../../src/engine/s3/audit/backlog.ts";
import { applyFlush, DiskSnapshot } from "../../../src/engine/sim/world/disk.ts";
import { logKeys, replicatedKeys } from "../../../src/engine/store/keys.ts";
import type { Answer, WireRequest } from "../../../src/engine/wire/messages.ts";
import { inBucket, Master, MEMBERS } from "../../s3/master.ts";
import { newDisk } from "../merge/core-bench.ts";
import { A, B, C, configOf } from "../merge/fixture.ts";
import { QueueCluster } from "../merge/queue-cluster.ts";

const OWNER = configOf(A);
const SERVICE = logService([OWNER], hasAudits);

/** The members of an S3 master, which share its rows. */
class Members {
  readonly master = new Master();
  readonly view = overlaid({ get: () => null, range: () => [] }, this.master.layer);
  readonly withEntries = new Set<NodeId>();
  readonly warnings: string[] = [];
  isReadable = true;
  version = 100;
  private readonly watches = new Map<NodeId, LogKindWatch>();

  constructor(...wanting: NodeId[]) {
    for (const id of MEMBERS) this.start(id, wanting.includes(id));
  }

  start(self: NodeId, wantsRekor: boolean): void {
    const parts: LogKindParts = {
      self,
      wantsRekor,
      hasEntries: () => this.withEntries.has(self),
      events: { info: () => {}, warn: (text) => void this.warnings.push(text) },
      replica: {
        chosen: (work) => {
          if (!this.isReadable) throw new EngineError("NOT_READY", "the store is being copied");
          return work(this.view, this.version);
        },
        map: () => mapOf(this.view),
        isMember: () => true,
      },
      ask: (body) => {
        const answer = new Future<Answer>();
        answer.resolve(this.commit(body));
        return answer[Symbol.iterator]();
      },
    };
    this.watches.set(self, new LogKindWatch(parts));
  }

  commit(body: WireRequest): Answer {
    const command = { id: 0, isForwarded: false, deadlineMs: 0, from: CLIENT, body };
    const { operations, outcomes } = evaluate([SERVICE], [command], this.view, this.version + 1);
    this.write(...operations);
    return outcomes[0]!.body;
  }

  write(...ops: Op[]): void {
    addToOverlay(this.master.layer, ++this.version, ops);
  }

  follow(...ids: readonly NodeId[]): void {
    for (const id of ids) spawn(this.watches.get(id)!.follow()).result();
  }

  /** Says what each member makes of an entry: `ok` or an error code. */
  answers(kind: LogKind): string {
    const answers = Array.from(this.watches.values(), (watch) => {
      try {
        watch.mustTake(kind);
        return "ok";
      } catch (error) {
        return (error as EngineError).code;
      }
    });
    return answers.join(" ");
  }

  startAudit(): string {
    this.master.upgrade();
    const key = { id: "0".repeat(64), sealedSeed: new Uint8Array(60), saltKey: "0".repeat(64) };
    const first = { replaces: null, isKeyLost: null };
    return this.master.run({ kind: "audit-start", ...inBucket, ...key, ...first }).error;
  }

  get isRekor(): boolean {
    return logKindIn(this.view).isRekor;
  }

  get stopsEarlierReleases(): boolean {
    return whyFormatTooNew([{ ...SERVICE, format: 1 }], overlayOps(this.master.layer)) !== null;
  }
}

test("without the setting, a log is plain and its store is not written", () => {
  const members = new Members();
  members.follow(A, B, C);
  expect([members.answers("plain"), members.version]).toEqual(["ok ok ok", 100]);
  expect(members.answers("rekor")).toBe("NOT_FOUND NOT_FOUND NOT_FOUND");
});

test("the last member's pledge switches the log for good, and only then are earlier releases stopped", () => {
  const members = new Members(A, B);
  expect(members.answers("plain")).toBe("NOT_READY NOT_READY ok");
  members.follow(A, B, C);
  expect([members.isRekor, members.stopsEarlierReleases]).toEqual([false, false]);
  expect(members.answers("rekor")).toBe("NOT_READY NOT_READY NOT_FOUND");
  members.start(C, true);
  members.follow(C);
  expect([members.answers("rekor"), members.stopsEarlierReleases]).toEqual(["ok ok ok", true]);
  for (const id of MEMBERS) members.start(id, false);
  members.follow(A, B, C);
  members.commit({ kind: "log.pledge", id: A, mapVersion: null });
  expect([members.isRekor, members.answers("plain")]).toEqual([true, "LOG_KIND LOG_KIND LOG_KIND"]);
});

test("one member's entry keeps the log plain, and the others withdraw once they have it", () => {
  const members = new Members(A, B, C);
  members.withEntries.add(C);
  members.follow(A, B, C, C);
  expect([members.isRekor, members.answers("plain")]).toEqual([false, "NOT_READY NOT_READY ok"]);
  expect(members.warnings).toEqual([expect.stringContaining("log.rekor is ignored")]);
  members.withEntries.add(A).add(B);
  members.follow(A, B);
  expect(members.answers("plain")).toBe("ok ok ok");
});

test("a member that drops the setting takes no plain entry until its pledge is withdrawn", () => {
  const members = new Members(A, B, C);
  members.follow(A);
  members.start(A, false);
  expect(members.answers("plain")).toStartWith("NOT_READY");
  members.follow(A, B, C);
  expect([members.isRekor, members.answers("plain")]).toEqual([false, "ok NOT_READY NOT_READY"]);
});

test("a pledge from before a change of members does not count", () => {
  const members = new Members(A, B, C);
  members.follow(A, B);
  // c has passed an entry to a, and is replaced by an empty disk.
  members.withEntries.add(A);
  members.write(putMap({ ...mapOf(members.view), version: members.version + 1 }));
  members.follow(B, C);
  expect(members.isRekor).toBe(false);
});

test("the switch waits for an invited node, which may run an earlier release", () => {
  const members = new Members(A, B, C);
  const key = replicatedKeys.invitation("d");
  const value = invitationRow.encode({ rank: 4, birth: new Uint8Array(8) });
  members.write({ op: "put", key, value });
  members.follow(A, B, C);
  expect(members.isRekor).toBe(false);
  members.write({ op: "del", key });
  members.follow(A);
  expect(members.isRekor).toBe(true);
});

test("a signed entry keeps the log plain, even if no member has it", () => {
  const members = new Members(A, B, C);
  const head = { epoch: 1, size: 1, root: new Uint8Array(32), note: new Uint8Array(0), timeMs: 0 };
  const value = registerRecord.encode({ epoch: 1, primary: A, head, reserved: 0 });
  members.write({ op: "put", key: replicatedKeys.register(OWNER.log), value });
  members.follow(A, B, C);
  expect(members.isRekor).toBe(false);
});

test("an audited bucket and a Rekor log exclude each other, whichever comes first", () => {
  const audited = new Members(A, B, C);
  audited.follow(A, B);
  expect(audited.startAudit()).toBe("");
  audited.commit({ kind: "log.pledge", id: C, mapVersion: mapOf(audited.view).version });
  audited.follow(A, B, C);
  expect([audited.isRekor, audited.answers("plain")]).toEqual([false, "ok ok ok"]);
  const rekor = new Members(A, B, C);
  rekor.follow(A, B, C);
  expect(rekor.startAudit()).toBe("LogIsRekor");
});

test("a node takes nothing before it has read its store, and keeps what it knows during a sync", () => {
  const members = new Members();
  members.follow(A);
  members.isReadable = false;
  members.follow(A, B);
  expect(members.answers("plain")).toBe("ok NOT_READY NOT_READY");
  members.isReadable = true;
  members.version = 0;
  expect(members.answers("plain")).toBe("ok NOT_READY NOT_READY");
});

test("an entry counts from its receipt on, also as a spare or on a secondary", () => {
  const cluster = new QueueCluster("a");
  const { config } = cluster;
  const holds = ({ image } = newDisk(), ...batch: Op[]): boolean =>
    holdsLogEntries(
      new DiskSnapshot(applyFlush(image, { change: "commit", db: "log", batch }), "test"),
      config,
    );
  expect([holds(cluster.storage(A).disk), holds(cluster.primary)]).toEqual([false, false]);
  cluster.add(A, 1);
  expect([holds(cluster.storage(A).disk), holds(cluster.primary)]).toEqual([true, false]);
  cluster.round();
  expect(holds(cluster.primary)).toBe(true);
  const spare: Op = { op: "put", key: logKeys.spare(config.log, 0), value: Uint8Array.of(1) };
  const copy = { ...mergeRows.copy(cluster.snap, config.log), orderSize: 1 };
  expect(holds(newDisk(), spare)).toBe(true);
  expect(holds(newDisk(), mergeRows.putCopy(config.log, copy))).toBe(true);
});

test("the rows of a Rekor log keep their format", () => {
  const members = new Members(A, B, C);
  members.follow(A, B, C);
  const rows = LOG_KIND_KEYS.map(
    (key) => `${key.toHex()} ${members.view.get(key)?.value.toHex()}\n`,
  );
  const fixture = join(import.meta.dir, "../../../fixtures/formats/log-kind-v2/rows.txt");
  expect(rows.join("")).toBe(readFileSync(fixture, "utf8"));
});

test("doctor finds an ignored setting, an unfinished switch, and an origin that is no host", () => {
  const gists = (state: string, origin: string, waitsFor: string[] = []): string[] => {
    const node = { id: A, status: { log: { origin } }, facts: { logKind: { state, waitsFor } } };
    return rekorFindings({ nodes: [node as unknown as SurveyedNode] }).map(({ gist }) => gist);
  };
  expect([...gists("plain", "cairn/e699ece9"), ...gists("rekor", "rekor.example")]).toEqual([]);
  expect(gists("rekor", "cairn/e699ece9")).toEqual(["the Rekor log's origin is not a host name"]);
  expect(gists("occupied", "rekor.example")).toEqual(["the log cannot become a Rekor log"]);
  expect(gists("switching", "localhost", [C])).toEqual(["the switch to a Rekor log is unfinished"]);
});
