/** What a member writes into the config of a disk that it has admitted. */
import { expect, test } from "bun:test";
import { votersForJoiner } from "../../src/engine/operations/join/admission.ts";

const members = [..."abc"].map((id, at) => ({ id, number: at + 1, birth: Uint8Array.of(at + 1) }));
const birthsFrom = (version: number, isFounder: boolean) =>
  votersForJoiner({ map: () => ({ version, members }), isFounder }, "b", Uint8Array.of(0)).map(
    ({ birth }) => birth[0],
  );

test("only the founders' own map lets a disk vote before it has the store", () => {
  expect(birthsFrom(0, true)).toEqual([1, 2, 3]);
  expect(birthsFrom(7, true)).toEqual([1, 0, 3]);
  expect(birthsFrom(0, false)).toEqual([1, 0, 3]);
});
