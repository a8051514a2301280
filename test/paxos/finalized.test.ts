/** Finalizing, zones and the reservation of a drain, on rows in memory. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import {
  decodeMap,
  initialMap,
  placesOf,
  putMap,
  SETTINGS_FORMAT,
} from "../../src/engine/paxos/cluster/cluster-map.ts";
import {
  clusterFormatOf,
  finalizedFormatOf,
  isFinalized,
  PUT_FINALIZED,
} from "../../src/engine/paxos/cluster/finalized.ts";
import { reservationIn } from "../../src/engine/paxos/cluster/reservation.ts";
import { clusterService } from "../../src/engine/paxos/services/cluster.ts";
import { whyFormatTooNew } from "../../src/engine/paxos/services/formats.ts";
import { addToOverlay, emptyOverlay, overlayOps } from "../../src/engine/paxos/services/overlay.ts";
import { evaluate } from "../../src/engine/paxos/services/services.ts";
import { overlaid } from "../../src/engine/paxos/services/view.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";

const EARLIER = [{ ...clusterService, format: SETTINGS_FORMAT }];
const birth = new Uint8Array(8);
const AMEND: WireRequest = {
  kind: "cluster.amend",
  id: "b",
  votes: true,
  roles: null,
  isLeaving: false,
  refusesEntries: true,
  ifVersion: null,
};

/** A voter and a non-voter. */
function cluster() {
  const layer = emptyOverlay();
  const view = overlaid({ get: () => null, range: () => [] }, layer);
  const member = (id: string, number: number) => ({ id: nodeId(id), number, rank: number, birth });
  let version = 1;
  addToOverlay(layer, 1, [
    putMap({ ...initialMap([member("a", 1)]), nonVoters: [member("b", 2)] }),
  ]);
  const run = (body: WireRequest): string | undefined => {
    const command = { id: 0, isForwarded: false, deadlineMs: 0, from: nodeId("a"), body };
    const { operations, outcomes } = evaluate([clusterService], [command], view, ++version);
    addToOverlay(layer, version, operations);
    return outcomes[0]?.body.kind;
  };
  const map = () => decodeMap(view.get(replicatedKeys.clusterMap())!.value);
  const reserved = () => reservationIn(view, map())?.id;
  return {
    view,
    run,
    map,
    reserved,
    stopsEarlier: () => whyFormatTooNew(EARLIER, overlayOps(layer)) !== null,
  };
}

test("finalizing needs every member and every invited node among its readers", () => {
  const { view, run } = cluster();
  expect(run({ kind: "cluster.finalize", readers: ["a"] })).toBe("refused");
  run({ kind: "cluster.change", what: "add", id: "c", rank: 3, birth });
  expect(run({ kind: "cluster.finalize", readers: ["a", "b"] })).toBe("refused");
  expect(isFinalized(view)).toBe(false);
  expect(run({ kind: "cluster.finalize", readers: ["a", "b", "c"] })).toBe("cluster.is");
  expect(isFinalized(view)).toBe(true);
});

test("only finalizing stops an earlier release, and no later change undoes that", () => {
  const { run, stopsEarlier } = cluster();
  run(AMEND);
  expect([stopsEarlier(), whyFormatTooNew(EARLIER, [PUT_FINALIZED])]).toEqual([false, null]);
  run({ kind: "cluster.finalize", readers: ["a", "b"] });
  run(AMEND);
  expect(stopsEarlier()).toBe(true);
});

test("without readers, finalizing raises only the floor's format, and lowers nothing", () => {
  const { view, run } = cluster();
  const formatsAfter = (readers: string[]): number[] => {
    run({ kind: "cluster.finalize", readers });
    return [clusterFormatOf(view), finalizedFormatOf(view)];
  };
  expect([[], ["a", "b"], []].map(formatsAfter)).toEqual([
    [9, 9],
    [10, 10],
    [10, 10],
  ]);
});

const zoning = (zone: string, configured: string | null): WireRequest => ({
  kind: "cluster.place",
  readers: [],
  changes: [{ id: "b", zone, configured, capacityBytes: null }],
});

test("a member's zone is the one that was changed last, by its setting or by the operator", () => {
  const { run, map } = cluster();
  const after = (request: WireRequest) =>
    run(request) &&
    placesOf(map())
      .map(({ zone }) => zone)
      .join();
  const steps = [zoning("x", "x"), zoning("y", null), zoning("x", "x"), zoning("z", "z")];
  expect(steps.map(after)).toEqual(["x", "y", "y", "z"]);
  expect(after({ kind: "cluster.change", what: "remove", id: "b", rank: 0, birth })).toBe("");
  expect(run(zoning("x", null))).toBe("refused");
});

const reserving = (id: string): WireRequest => ({ kind: "cluster.reserve", id, run: "7f" });

test("one member is reserved at a time, which stops no earlier release", () => {
  const { run, reserved, stopsEarlier } = cluster();
  expect(["z", "b", "a"].map((id) => run(reserving(id)))).toEqual([
    "refused",
    "cluster.is",
    "refused",
  ]);
  run({ kind: "cluster.boot", id: "a" });
  expect([reserved(), stopsEarlier()]).toEqual(["b", false]);
});

test("a reservation ends with a new boot number, a new disk, or the member's removal", () => {
  const change = { kind: "cluster.change", id: "b", rank: 2, birth: birth.with(0, 1) } as const;
  const endings: WireRequest[] = [
    { kind: "cluster.boot", id: "b" },
    { ...change, what: "replace" },
    { ...change, what: "remove" },
  ];
  for (const ending of endings) {
    const { run, reserved } = cluster();
    run(reserving("b"));
    run(ending);
    expect([reserved(), run(reserving("a")), reserved()]).toEqual([undefined, "cluster.is", "a"]);
  }
});
