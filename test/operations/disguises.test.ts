/** The new messages in the forms that 0.9.0 sends and understands. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { Future, spawn } from "../../src/engine/host/task.ts";
import {
  answerChunkZero,
  callAnyRelease,
} from "../../src/engine/operations/disguises/chunk-zero.ts";
import { firstRequestOf, useToldBy } from "../../src/engine/operations/disguises/first-request.ts";
import type { ReleaseVerdict } from "../../src/engine/operations/disguises/release-probe.ts";
import { disguised, undisguised } from "../../src/engine/operations/disguises/volume-zero.ts";
import type { Answer, WireRequest } from "../../src/engine/wire/messages.ts";
import { hex } from "../wire/vectors.ts";

const done = <T>(value: T): Future<T> => new Future<T>().resolve(value);
const readOf = (index: number): WireRequest => ({ kind: "chunk.read", id: "0".repeat(32), index });
const REPORT: Answer = { kind: "chunk.report-is", release: 8, capacityBytes: 4_096 };
const HEAD = "00 08 0000000000001000";

/** Returns what a member was sent, and what the caller got. */
function exchange(verdict: ReleaseVerdict, request: WireRequest, block = ""): unknown[] {
  const sent: WireRequest[] = [];
  const call = callAnyRelease(nodeId("b"), done(verdict), request, (each) => {
    sent.push(each);
    return done({ kind: "chunk.block", block: hex(block) });
  });
  return [sent, spawn(call).result()];
}

test("0.9.0 is asked for blocks of chunk 0, and never sent a request that it lacks", () => {
  expect(exchange("previous", { kind: "chunk.report" }, HEAD)).toEqual([[readOf(0)], REPORT]);
  expect(exchange("current", { kind: "chunk.room" })[0]).toEqual([{ kind: "chunk.room" }]);
  const refusal = (code: string): unknown[] => [[], expect.objectContaining({ code })];
  expect(exchange("previous", { kind: "chunk.room" })).toEqual(refusal("UNKNOWN_REQUEST"));
  expect(exchange("down", { kind: "chunk.room" })).toEqual(refusal("UNAVAILABLE"));
});

test.each<[Uint8Array[] | null, string]>([
  [null, HEAD],
  [[], `${HEAD} 01 00000000`],
  [[hex("0102030405060708")], `${HEAD} 01 00000001 0102030405060708`],
])("what settings name passes through block 1 in both directions: %#", (digests, block) => {
  const declared: Answer = { kind: "chunk.declared-are", digests };
  expect(exchange("previous", { kind: "chunk.declared" }, block)).toEqual([[readOf(1)], declared]);
  const answerTo = (index: number): Answer =>
    spawn(
      answerChunkZero(readOf(index), ({ kind }) =>
        done(kind === "chunk.report" ? REPORT : declared),
      ),
    ).result();
  expect([answerTo(0), answerTo(1)]).toEqual(
    [HEAD, block].map((bytes) => ({ kind: "chunk.block", block: hex(bytes) })),
  );
});

test("a first request tells the lane of a link for volumes", () => {
  const uses = [0, 2].map((lane) => ({ purpose: "volumes", lane }) as const);
  const first = uses.flatMap((use) => firstRequestOf(use) ?? []);
  expect(first).toEqual([{ kind: "volume.link" }, { kind: "volume.lane-link", lane: 2 }]);
  expect(first.map(useToldBy)).toEqual(uses);
});

test("a probe is a command for volume 0, and no other command or result is taken for one", () => {
  const probe = { kind: "volume.probe", call: 5, passTo: "c", padding: new Uint8Array(0) } as const;
  const command = { kind: "volume.command", call: 5, volume: 0, json: '{"passTo":"c"}' } as const;
  expect([disguised(probe), undisguised(command)]).toEqual([command, probe]);
  expect(disguised({ ...probe, passTo: null, padding: new Uint8Array(4) })).toMatchObject({
    json: "{}  ",
  });
  const state = { kind: "volume.probed", call: 5, isStopping: true, freeBytes: 7 } as const;
  const probed = { ...state, arrivedUs: 1_500, passedUs: null };
  const json = '{"level":5,"isStopping":true,"freeBytes":7,"arrivedMs":1.5}';
  const result = { kind: "volume.result", call: 5, json } as const;
  expect([disguised(probed), undisguised(result)]).toEqual([result, probed]);
  for (const other of [
    { ...command, volume: 1 },
    { ...result, json: '{"freeBytes":7}' },
  ])
    expect(undisguised(other)).toBe(other);
});
