/**
 * `cairn debug bench volume`: request rates of a volume on three mirrors, and what its failures cost
 * (docs/performance.md). With --uri it measures any other NBD server in the same way, which is how
 * a --beside command can report a peer.
 */

import { availableParallelism } from "node:os";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import { fieldsOf } from "../../engine/calls/http-answer.ts";
import { trusted } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { nullIfAborted } from "../cli/until-aborted.ts";
import { compareMirrors } from "../volume/verify.ts";
import { runComparison } from "./beside.ts";
import { BenchCluster } from "./cluster.ts";
import { fromOption, median, roundsOption, roundToHundredths } from "./statistics.ts";
import { type FaultFigures, measureFaults } from "./volume-faults.ts";
import { measureRates, type VolumeLoad, type VolumeRates, WORKLOAD_NAMES } from "./volume-load.ts";

const MIB = 1_024 * 1_024;
const NAME = "bench";
const ASK_MS = 30_000;

export const benchVolume = command({
  name: "debug bench volume",
  summary: "Benchmark a volume on three mirrors: request rates, and the cost of failures",
  args: [],
  options: [
    {
      name: "size",
      type: "size",
      value: "SIZE",
      default: "512M",
      description: "the range that is read and written, in whole MiB",
    },
    {
      name: "seconds",
      type: "count",
      value: "N",
      default: "3",
      description: "how long each workload runs",
    },
    { ...roundsOption, default: "1" },
    fromOption,
    {
      name: "client",
      type: ["fio", "builtin"],
      value: "NAME",
      description: "the load generator (default: fio if it is installed)",
    },
    {
      name: "uri",
      type: "string",
      value: "URI",
      description: "measure only the rates of this NBD export instead; overwrites it",
    },
    {
      name: "beside",
      type: "string",
      value: "CMD",
      description:
        "a program to compare with, in alternating rounds; it reads $BENCH_BYTES, $BENCH_SECONDS and $BENCH_CLIENT",
    },
  ],
  errors: ["BAD_OPTION", "UNAVAILABLE", "TIMEOUT", "DIFFERENCES", "NEEDS_ANSWER"],
  examples: ["cairn debug bench volume", "cairn debug bench volume --size 64M --seconds 1 --json"],
  async run(ctx) {
    const { size: sizeBytes, seconds, rounds, uri, beside, from } = ctx.options;
    if (sizeBytes < MIB || sizeBytes % MIB !== 0)
      throw new EngineError("BAD_OPTION", `invalid --size ${sizeBytes}: expected whole MiB`);
    if (seconds < 1 || rounds < 1)
      throw new EngineError("BAD_OPTION", "--seconds and --rounds must be at least 1");
    const client = ctx.options.client ?? (Bun.which("fio") === null ? "builtin" : "fio");
    const load = { sizeBytes, seconds, client, signal: ctx.signal };
    if (uri === undefined) {
      await nullIfAborted(compare(ctx, load, { rounds, beside, from }), ctx.signal);
      return;
    }
    if (!(await ctx.confirm(`Overwrite the first ${sizeBytes} bytes of ${uri}.`))) return;
    const rates = await measureRates({ ...load, uri });
    await ctx.answer(rates, ratesText(rates));
  },
});

const ratesText = (rates: VolumeRates): string =>
  WORKLOAD_NAMES.map((row) => `${row} ${rates[row]}/s`).join(", ");

type Rounds = { readonly rounds: number } & Readonly<Record<"beside" | "from", string | undefined>>;

async function compare(
  ctx: Pick<Context, "answer" | "logLine">,
  load: Omit<VolumeLoad, "uri">,
  { rounds, beside, from }: Rounds,
): Promise<void> {
  const { sizeBytes, seconds, client, signal } = load;
  const settings = { sizeBytes, seconds, client, rounds, cores: availableParallelism() };
  const ours: (VolumeRates & FaultFigures)[] = [];
  const theirs: VolumeRates[] = [];
  for (let round = 1; round <= rounds; round++) {
    const result = await runRound(load, from);
    ours.push(result);
    await ctx.answer(
      { event: "round", round, who: "cairn", settings, ...result },
      `${round} cairn  ${ratesText(result)}`,
    );
    if (beside === undefined) continue;
    const peer = await runComparison({
      command: beside,
      env: { BENCH_BYTES: String(sizeBytes), BENCH_SECONDS: String(seconds), BENCH_CLIENT: client },
      signal,
      wants: WORKLOAD_NAMES.join(", "),
      read: (value) =>
        WORKLOAD_NAMES.every((row) => typeof fieldsOf(value)[row] === "number")
          ? (value as VolumeRates)
          : null,
    });
    theirs.push(peer);
    await ctx.answer(
      { event: "round", round, who: "peer", ...peer },
      `${round} peer   ${ratesText(peer)}`,
    );
  }
  const cairn = medians(ours);
  const peer = theirs.length === 0 ? null : medians(theirs);
  const ratios =
    peer === null
      ? null
      : Object.fromEntries(
          WORKLOAD_NAMES.map((row) => [row, roundToHundredths(cairn[row] / peer[row])]),
        );
  const table = formatTable([
    ["requests a second", "cairn", ...(peer === null ? [] : ["peer", "ratio"])],
    ...WORKLOAD_NAMES.map((row) => [
      row,
      cairn[row],
      ...(peer === null ? [] : [peer[row], ratios?.[row]]),
    ]),
  ]);
  const text = [
    table,
    `longest stall when a mirror dies: ${cairn.mirrorStallMs} ms; its resync sent ${roundToHundredths(cairn.resyncBytes / cairn.changedBytes)} times the changed bytes`,
    `I/O through another node after the owner dies: ${cairn.takeoverMs} ms`,
    `memory growth beside four clients that read no replies: ${sizeText(cairn.unreadGrowthBytes)}`,
  ];
  await ctx.answer({ event: "total", settings, cairn, peer, ratios }, text.join("\n"));
}

function medians<T extends Readonly<Record<string, number>>>(rounds: readonly T[]): T {
  const keys = Object.keys(rounds[0] ?? {});
  return Object.fromEntries(
    keys.map((key) => [key, median(rounds.map((round) => round[key] ?? 0))]),
  ) as T;
}

/** Runs one round on a fresh cluster. Throws DIFFERENCES if the volume's mirrors differ afterwards. */
async function runRound(
  load: Omit<VolumeLoad, "uri">,
  from: string | undefined,
): Promise<VolumeRates & FaultFigures> {
  await using closers = new AsyncDisposableStack();
  const volume = `${NAME}=${load.sizeBytes}`;
  const started = closers.use(await BenchCluster.startFrom(from, "--volume", volume));
  // A copied cluster may have other volumes, so each address names ours.
  const nodes = started.nodes.map((node) => ({ ...node, nbd: new URL(`/${NAME}`, node.nbd).href }));
  const cluster = {
    name: "the benchmark cluster",
    vkey: null,
    nodes: nodes.map((node) => ({ ...node, token: null })),
  };
  const volumes = new VolumeClient(trusted(cluster, new Trust()), ASK_MS);
  // Owners take turns, so in a copied cluster another node than the first may own this volume.
  const { owner } = await volumes.status(NAME);
  const nearest = nodes.find(({ id }) => id === owner) ?? nodes[0];
  const rates = await measureRates({ ...load, uri: nearest?.nbd ?? "" });
  const faults = await measureFaults({ volumes, name: NAME, nodes, closers });
  const { differ } = await compareMirrors(volumes, NAME, { deep: true }, () => {});
  if (differ > 0)
    throw new EngineError(
      "DIFFERENCES",
      `${differ} blocks differ between the mirrors after the benchmark`,
    );
  return { ...rates, ...faults };
}
