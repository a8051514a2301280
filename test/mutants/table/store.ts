/** Deliberate bugs in the local store. */
import type { Mutant } from "../mutant.ts";

export const storeMutants: readonly Mutant[] = [
  {
    name: "store.long-file-shared-by-branches",
    test: ["sim/over-image.test.ts", "appends to a long file"],
    edits: [
      [
        "sim/world/disk",
        "«usedBytes.get(before.buffer) === at» &&",
        "usedBytes.has(before.buffer)",
      ],
    ],
  },
  {
    name: "store.image-shows-through-hole",
    test: ["sim/over-image.test.ts", "a folder over an image"],
    edits: [["sim/host/files", "page === null && «content.base === undefined»", "true"]],
  },
  {
    name: "store.checksum-without-key",
    test: ["store/memory.test.ts", "and so is a value under another key"],
    edits: [["store/value", "xxh3(payload, «lowHash(key, version)»)", "version"]],
  },
  {
    name: "store.range-end-inclusive",
    test: ["store/memory.test.ts", "a range is deleted without its end"],
    edits: [["store/memory", "treeDelRange(next, op.key, op.end)", "treeDel($&, op.end)"]],
  },
  {
    name: "store.half-batch",
    test: ["store/memory.test.ts", "every operation of a batch is applied"],
    edits: [["store/memory", "for (const op of «batch»)", "batch.slice(0, 1)"]],
  },
  {
    name: "store.digest-forgets-deletes",
    test: ["store/digest.prop.test.ts", "a kept tree follows a deletion"],
    edits: [
      [
        "store/digest",
        'markKey(this.root, op.key); else if (op.op === "del") «markKey(this.root, op.key);»',
        ";",
      ],
    ],
  },
  {
    name: "store.kept-transaction-misses-commit",
    test: ["store/lmdb.long.test.ts", "databases of one environment are apart"],
    edits: [["store/lmdb/committer", "this.readers.follow();", ";"]],
  },
  {
    name: "store.kept-transaction-misses-process",
    test: ["store/lmdb.long.test.ts", "a second snapshot in one turn"],
    edits: [["store/lmdb/readers", 'this.keepsFor !== "this"', "false"]],
  },
];
