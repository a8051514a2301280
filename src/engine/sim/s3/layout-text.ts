/**
 * Puts the files of a chunk into words, for the verbs of a simulated S3 cluster.
 */
import type { NodeId } from "../../base/ids.ts";
import { type Code, codeName, placesOfCode } from "../../s3/metadata/codes.ts";
import { formsOf, type Layout, shardsIn } from "../../s3/metadata/layout.ts";
import type { Shard } from "../../s3/metadata/schema.ts";

/** Lists the nodes of a code's shards by position, with `-` for a gap. `noteOf` may add a word to each. */
function shardsText(layout: Layout, code: Code, noteOf: NoteOf): string {
  const shards = shardsIn(layout, code);
  const places = placesOfCode(code).map(({ position }) => {
    const own = shards.filter((shard) => shard.position === position);
    return own.map((shard) => `${shard.node}${noteOf(shard.node, shard)}`).join("/") || "-";
  });
  return `as ${codeName(code)} shards on ${places.join(" ")}`;
}

type NoteOf = (node: NodeId, shard: Shard | null) => string;

/** Says `on a b c` for copies, `as 2+1 shards on b - a` for a code, or both. `copiesWord` replaces the first `on`. */
export function layoutText(layout: Layout, noteOf: NoteOf = () => "", copiesWord = "on"): string {
  const copies = layout.holders.toSorted().map((node) => `${node}${noteOf(node, null)}`);
  return formsOf(layout)
    .map((form) =>
      form === null
        ? `${copiesWord} ${copies.join(" ") || "no node"}`
        : shardsText(layout, form, noteOf),
    )
    .join(", and ");
}
