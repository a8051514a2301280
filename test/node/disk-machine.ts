/** A node's disks, chunk lane and mirrors on real directories, in the test's own process. */
import { join } from "node:path";
import { EngineError } from "../../src/engine/base/errors.ts";
import type { DataConfig } from "../../src/engine/host/disks.ts";
import { Pipe } from "../../src/engine/host/pipe.ts";
import { spawn, TaskScope, toPromise } from "../../src/engine/host/task.ts";
import { DataDisks } from "../../src/engine/node/data-disks/data-disks.ts";
import { EventLog } from "../../src/engine/node/events/event-log.ts";
import { LaneDisks } from "../../src/engine/node/host/lane-disks.ts";
import { newIoCounters } from "../../src/engine/node/store/activity.ts";
import { DEFAULT_SETTINGS } from "../../src/engine/s3/chunks/deps.ts";
import { ChunkLane, type LaneChunkCalls } from "../../src/engine/s3/chunks/lane.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";
import { LaneContext } from "../../src/engine/volume/lanes.ts";
import { LocalMirrors } from "../../src/engine/volume/local-mirrors.ts";

/** Each round of work is this much later, so that whatever has failed is tried again. */
const ROUND_MS = 60_000;

export const unlessRefused = (error: unknown): Promise<never> | null =>
  error instanceof EngineError ? null : Promise.reject(error);

/** `stalled` has the directories that the node is told do not answer. */
export async function startMachine(root: string, data: DataConfig, stalled: ReadonlySet<string>) {
  const node = { dir: join(root, "node"), self: { name: "a" }, clusterId: new Uint8Array(32) };
  const stalls = { countsFor: newIoCounters, isStalled: (dir: string) => stalled.has(dir) };
  const disks = new DataDisks(node, new EventLog({ write() {} }), stalls as never);
  await disks.open(data);
  let skippedMs = 0;
  let isOver = false;
  const halts: string[] = [];
  const host = {
    self: "a",
    laneCount: 1,
    members: () => ["a"],
    monotonicMs: () => performance.now() + skippedMs,
    random: () => 1,
    mark() {},
    send() {},
    halt: ({ message }: EngineError) => void halts.push(message),
    timer(ms: number, _name: string, work: () => void) {
      const timer = setTimeout(() => isOver || work(), ms);
      return () => clearTimeout(timer);
    },
  };
  const open = (folder: "chunks" | "volumes"): LaneDisks => {
    const lane = new LaneDisks(folder, disks.usesOf(folder, 0), disks.failed.bind(disks));
    lane.open(host);
    disks.listen(() => lane.take(disks.usesOf(folder, 0)));
    return lane;
  };
  const [chunkDisks, mirrorDisks] = [open("chunks"), open("volumes")];

  const toLane: Pipe<LaneChunkCalls> = new Pipe((letter) => toMain.receive(letter));
  const toMain = new Pipe<never>((letter) => toLane.receive(letter));
  toLane.serve({ failed() {}, answerWithoutFiles: () => ({ kind: "chunk.block", block: null }) });
  const ports = {
    ...host,
    disks: chunkDisks,
    settings: DEFAULT_SETTINGS,
    number: 0,
    smallBytesMax: 0,
    traffic: new Float64Array(2),
    call: (_to: string, request: never) => spawn(lane.answer(request)),
  };
  const lane: ChunkLane = new ChunkLane(ports as never, toMain);
  lane.chunks.removeDrafts();

  const limits = { ...VOLUME_LIMITS, segmentBytes: 2 ** 20 };
  const volumeNode = {
    host: { ...host, disks: mirrorDisks, limits, lane: new LaneContext() },
    isCurrent: true,
    mapOf() {},
    refresh() {},
    planTick() {},
  };
  const mirrors = new LocalMirrors(volumeNode as never, new TaskScope());
  /** Ends when no mirror is being opened, moved or removed. */
  const rest = async (): Promise<void> => {
    const isOpening = () => mirrors.all().some((each) => !each.open && !each["failure"]);
    do await Bun.sleep(1);
    while (halts.length === 0 && (mirrors.count > mirrors.all().length || isOpening()));
  };
  await rest();

  return {
    disks,
    lane,
    mirrors,
    halts,
    rest,
    async check(): Promise<void> {
      await toPromise(disks.check());
      await rest();
    },
    /** One round of what a node does in the background. */
    async work(): Promise<void> {
      skippedMs += ROUND_MS;
      for (const shard of lane.chunks.shards())
        for (const id of (await toPromise(lane.chunks.list(shard))).misplaced)
          await toPromise(
            toLane.call("settle", id, null, { holders: ["a"], shards: [], doubted: [] }),
          ).catch(unlessRefused);
      mirrors.check();
      await rest();
    },
    stop(): void {
      isOver = true;
      for (const each of [chunkDisks, mirrorDisks]) each.close();
    },
  };
}
