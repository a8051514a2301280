/**
 * `cairn df`: the used and free space of each node's file systems, and of the cluster.
 */
import type { OverviewAnswer } from "../engine/admin/answers.ts";
import { sizeText } from "../engine/base/text.ts";
import { requestCluster } from "../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../engine/client/cluster.ts";
import { codingWords, survivalText } from "../engine/health/coding.ts";
import { command } from "./cli/spec.ts";
import { formatTable } from "./cli/table.ts";

type Space = Readonly<Record<"totalBytes" | "usedBytes" | "freeBytes", number>>;
/** A file system. `dir` is a data disk's directory, or null for the one with the node's directory. */
type FileSystem = Space & { readonly dir: string | null };
type NodeOverview = OverviewAnswer["nodes"][number];

/** The file systems that a node uses, each once. There are none if it does not answer. */
export function fileSystemsOf({
  disk,
  disks = [],
}: Pick<NodeOverview, "disk" | "disks">): FileSystem[] {
  const separate = disks.filter(({ isSeparate, sharesWith }) => isSeparate && sharesWith === null);
  return [...(disk ? [{ ...disk, dir: null }] : []), ...separate].flatMap(
    ({ dir, totalBytes, freeBytes }) =>
      totalBytes === null || freeBytes === null
        ? []
        : { dir, totalBytes, usedBytes: totalBytes - freeBytes, freeBytes },
  );
}

function sumOf(spaces: readonly Space[]): Space {
  const sum = (key: keyof Space): number => spaces.reduce((bytes, each) => bytes + each[key], 0);
  return {
    totalBytes: sum("totalBytes"),
    usedBytes: sum("usedBytes"),
    freeBytes: sum("freeBytes"),
  };
}

const cellsOf = ({ totalBytes, usedBytes, freeBytes }: Space): string[] => [
  ...[totalBytes, usedBytes, freeBytes].map((bytes) => sizeText(bytes)),
  `${Math.ceil((100 * usedBytes) / (totalBytes || 1))}%`,
];

export const dfCommand = command({
  name: "df",
  spellings: ["node df"],
  summary: "Show the used and free space of each node, and of the cluster",
  details:
    "The figures are those of the nodes' file systems, so USED includes other programs' files. An object or a volume takes its size on each of up to three nodes, unless the object is erasure coded. `cairn s3 du` and `cairn volume list` show what takes the space.",
  args: [],
  options: [],
  errors: ["NOT_FOUND", "NOT_ALLOWED", "UNAVAILABLE"],
  examples: ["cairn df", "cairn df --json"],
  async run(ctx) {
    const cluster = await resolveCluster(ctx.cluster);
    const overview = await requestCluster(cluster, "GET /overview", ctx.timeoutMs);
    const nodes = overview.nodes.map((node) => {
      const fileSystems = fileSystemsOf(node);
      return { id: node.id, state: node.state, ...sumOf(fileSystems), fileSystems };
    });
    const rows = nodes.flatMap(({ id, state, fileSystems, ...space }) => {
      if (fileSystems.length === 0) return [[id, "-", "-", "-", "-", `${state}, and not counted`]];
      const parts = fileSystems.map((each) => ["", ...cellsOf(each), each.dir ?? "its directory"]);
      return [[id, ...cellsOf(space)], ...(parts.length > 1 ? parts : [])];
    });
    const total = sumOf(nodes);
    const { coding = null, lossesSurvived = 0 } = overview.s3 ?? {};
    const words = coding?.codes.length
      ? [...codingWords(coding), survivalText(lossesSurvived)]
      : [];
    const header = ["NODE", "SIZE", "USED", "FREE", "USE%"];
    await ctx.answer(
      { ...total, nodes, savedBytes: coding?.savedBytes ?? 0 },
      [formatTable([header, ...rows, ["total", ...cellsOf(total)]]), ...words].join("\n"),
    );
    const byHost = Map.groupBy(
      overview.nodes,
      ({ id, admin }) => URL.parse(admin ?? "")?.hostname ?? id,
    );
    for (const together of byHost.values().filter(({ length }) => length > 1))
      ctx.logLine(
        `${together.map(({ id }) => id).join(", ")} run on one machine, so the total may count a disk several times`,
      );
  },
});
