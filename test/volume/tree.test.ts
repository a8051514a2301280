/** The changes of a volume's tree of layers, without a cluster. */
import { expect, test } from "bun:test";
import {
  chainOf,
  SINGLE_LAYER,
  updateTree,
  withHead,
  withoutLayer,
} from "../../src/engine/volume/layers/tree.ts";
import { NO_STAMP } from "../../src/engine/volume/stamp.ts";
import type { Layer, LayerTree, Snapshot } from "../../src/engine/wire/volume-layers.ts";

const layer = (id: number, parent: number): Layer => ({ id, parent, area: id, born: NO_STAMP });
const snapshotOn = (layer: number): Snapshot => ({
  id: 7,
  name: "one",
  layer,
  sizeBytes: 4_096,
  takenMs: 0,
  isReady: true,
  branch: 0,
  stamp: NO_STAMP,
});
const stacked = withHead(SINGLE_LAYER, 1, NO_STAMP);

test.each<[string, Partial<LayerTree>]>([
  ["an id of its own", { layers: [layer(1, 0), layer(2, 1), layer(2, 1)] }],
  ["one lowest layer", { layers: [layer(1, 0), layer(2, 0)] }],
  ["lead to the lowest one", { layers: [layer(1, 0), layer(2, 9)] }],
  ["the head is a layer", { head: 9 }],
  ["no layer lies on the head", { head: 1 }],
  ["no longer written", { snapshots: [snapshotOn(2)] }],
  ["names a layer", { snapshots: [snapshotOn(9)] }],
  ["no freed area has a layer", { freed: [0] }],
])("a change of the tree asserts: %s", (what, change) => {
  expect(() => updateTree(stacked, change)).toThrow(what);
});

test("a missing layer has no chain, and a layer with two children cannot be removed", () => {
  expect(() => chainOf(stacked, 9)).toThrow("broken invariant");
  const forked = withHead(stacked, 1, NO_STAMP);
  expect(() => withoutLayer(forked, SINGLE_LAYER.layers[0]!)).toThrow("two others need");
});
