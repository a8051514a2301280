/** The top of a digest tree, opened where it is asked, against the whole one: every node is found, and is the same. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import {
  addDigestRow,
  type DigestNode,
  digestTreeOf,
  type FoundNode,
  findNode,
  newDigestBuild,
} from "../../src/engine/store/digest.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import {
  findPrepared,
  newPartialTree,
  prepareNodes,
  stepSubtreeRebuild,
} from "../../src/engine/sync/partial-tree.ts";
import type { SyncConfig } from "../../src/engine/sync/state.ts";

const rows = Array.from(
  { length: 3_000 },
  (_, n): Op => ({ op: "put", key: utf8(`kv/${n}`), value: utf8("a value") }),
);
const nodesOf = (node: DigestNode): readonly DigestNode[] => [
  node,
  ...node.children.flatMap(nodesOf),
];
const told = (found: FoundNode | null): string =>
  found === null
    ? "none"
    : `${found.after?.toHex()} ${found.node.rowCount} ${[found.node, ...found.node.children].map(({ digest }) => digest.toHex())}`;

test("the cached part gives the same answers as the whole tree", async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: rows.length }),
      fc.nat(),
      fc.integer({ min: 1, max: 3 }),
      (rowCount, seed, lowest) => {
        const view = treeSnapshot(applyBatch(null, rows.slice(0, rowCount), 1), "rows");
        const whole = digestTreeOf(view, seed);
        const build = newDigestBuild(seed, lowest);
        for (const [key, stored] of view.peekStored()) addDigestRow(build, key, stored);
        const kept = newPartialTree({ treeRowsMax: 64 } as SyncConfig, build);
        for (const { level, end } of nodesOf(whole)) {
          const key = end as Uint8Array;
          expect(prepareNodes(kept, level, [key])).toBe(1);
          while (kept.wanted.length > 0) stepSubtreeRebuild(kept, view);
          expect(told(findPrepared(kept, level, key))).toBe(told(findNode(whole, level, key)));
        }
      },
    ),
    { numRuns: 200 },
  );
}, 60_000);
