/**
 * The verbs `ls` and `cat`, which show the files through which the steps of the merge hand over.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { type DiskImage, readDiskFile } from "../../sim/world/disk.ts";
import { treeIterate } from "../../store/tree.ts";
import { nodeAmong } from "../grammar/words.ts";
import type { Simulation, Verb } from "./area.ts";

const LINES_SHOWN_MAX = 20;

export const filePaths = (disk: DiskImage): string[] =>
  Array.from(treeIterate(disk.files, new Uint8Array(0), Uint8Array.of(0xff)), ([path]) =>
    fromUtf8(path),
  );

/** The paths that match a file name, which may omit the folder and have wildcards. */
function filesNamed(disk: DiskImage, name: string): string[] {
  if (readDiskFile(disk, name) !== undefined) return [name];
  const pattern = new Bun.Glob(`**/${name.replace(/^\.\//, "")}`);
  return filePaths(disk).filter((path) => pattern.match(path));
}

function linesOf(disk: DiskImage, path: string): string[] {
  const lines = new TextDecoder().decode(readDiskFile(disk, path)).replace(/\n$/, "").split("\n");
  return lines.length > LINES_SHOWN_MAX
    ? [...lines.slice(0, LINES_SHOWN_MAX), `… ${lines.length - LINES_SHOWN_MAX} lines more`]
    : lines;
}

export const fileVerbs: readonly Verb<Simulation>[] = [
  {
    name: "ls",
    usages: ["[NODE] [FOLDER]"],
    example: "ls a merge",
    summary:
      "list the merge's files in a node's directory, or in those of all nodes, with their sizes",
    isReading: true,
    run({ world }, words) {
      const [named, given = "", ...extra] = words.rest();
      if (extra.length > 0) throw words.refuse("expected a node and at most one folder");
      const folder = given.replace(/^\.?\/|^\.$|\/$/g, "");
      const prefix = folder === "" ? "" : `${folder}/`;
      const nodes = named === undefined ? world.nodeIds() : [nodeAmong(world.nodeIds(), named)];
      const lines = nodes.flatMap((node) => {
        const disk = world.diskOf(node);
        const lineOf = (path: string, name: string): string =>
          `${named === undefined ? `${node} ` : ""}${name}  ${readDiskFile(disk, path)?.length} bytes`;
        const inside = filePaths(disk).filter((path) => path.startsWith(prefix));
        return inside.length > 0
          ? inside.map((path) => lineOf(path, path.slice(prefix.length)))
          : filesNamed(disk, folder).map((path) => lineOf(path, path));
      });
      if (lines.length > 0) return lines;
      return [
        folder === ""
          ? "no files of the merge, which are on the log's primary"
          : `no files in ${given}`,
      ];
    },
  },
  {
    name: "cat",
    usages: ["NODE FILE"],
    example: "cat a merge/currentsize",
    summary:
      "print a file, at most 20 lines; its folder may be left out, and position.* prints several",
    isReading: true,
    run({ world }, words) {
      const node = words.node("node");
      const name = words.text("file");
      words.done();
      const disk = world.diskOf(node);
      const paths = filesNamed(disk, name);
      if (paths.length === 0) return [`${node} has no ${name}`];
      const isLabelled = paths.length > 1 || name.includes("*");
      return paths.flatMap((path) =>
        linesOf(disk, path).map((line) => (isLabelled ? `${path}: ${line}` : line)),
      );
    },
  },
];
