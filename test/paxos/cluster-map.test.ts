/** The cluster map on disk: non-voters and settings are read back, and change no map without them. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { nodeId } from "../../src/engine/base/ids.ts";
import { decodeMap, majorityOf, putMap } from "../../src/engine/paxos/cluster/cluster-map.ts";
import { reservationIn } from "../../src/engine/paxos/cluster/reservation.ts";

const member = (id: string, number: number) => ({
  id: nodeId(id),
  number,
  rank: number,
  birth: new Uint8Array(8).fill(number),
});
const voters = { version: 9, lastNumber: 2, members: [member("a", 1)] };

test("a stored map of format 2 has its non-voters and settings, and only voters make a majority", () => {
  const path = `${import.meta.dir}/../../fixtures/formats/cluster-map-v2/map.hex`;
  const map = decodeMap(Uint8Array.fromHex(readFileSync(path, "utf8").trim()));
  expect(map).toEqual({
    ...voters,
    nonVoters: [member("x", 2)],
    settings: [
      { id: "x", votes: false, roles: ["frontend"], isLeaving: true, refusesEntries: false },
    ],
  });
  expect(majorityOf(map)).toBe(1);
});

test("a stored map of format 3 has its zones and capacities, and a stored reservation its node", () => {
  const stored = (name: string): Uint8Array =>
    Uint8Array.fromHex(
      readFileSync(
        `${import.meta.dir}/../../fixtures/formats/cluster-map-v3/${name}.hex`,
        "utf8",
      ).trim(),
    );
  const map = decodeMap(stored("map"));
  expect(map).toEqual({
    ...voters,
    places: [{ id: "a", zone: "y", configured: "x", capacityBytes: 2 ** 40 }],
  });
  const get = (key: Uint8Array) =>
    Buffer.from(key).toString() === "cluster/reserved"
      ? { value: stored("reserved"), version: 9 }
      : null;
  expect(reservationIn({ get }, map)).toEqual({ id: "a", run: "7f" });
});

test("a map without non-voters and settings is written in format 1", () => {
  const value =
    "01 0000000000000009 00000002 00000001 0000000161 00000001 00000001 0101010101010101";
  expect(putMap({ ...voters, nonVoters: [], settings: [], places: [] })).toMatchObject({
    value: Uint8Array.fromHex(value.replaceAll(" ", "")),
  });
});
