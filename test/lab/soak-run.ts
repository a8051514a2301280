/**
 * `soak-run.ts CHECKER MINUTES`, in a lab: under a light load, no answer is wrong, no node stops,
 * no client waits for a minute, and nothing grows.
 */
import { CheckedLoad } from "./checked-load.ts";
import { lab, NODES, say } from "./lab.ts";
import { growth, type Usage, usageOf } from "./usage.ts";

const PAUSE_MS = 3_000;
const MINUTE_MS = 60_000;
const CHECK_MS = 5_000;
/** Each quarter of the run must include a garbage collection, which comes every ten minutes. */
const GROWTH_MINUTES_MIN = 40;

const [checker = "", minutes] = process.argv.slice(2);
const pids = await Promise.all(NODES.map(async (id) => (await lab.pid(id))!));
const wonBefore = await lab.marks(NODES, "paxos.won");
const load = await CheckedLoad.start(PAUSE_MS);
const startMs = performance.now();
const samples: Usage[] = [];

for (let minute = 1; minute <= Number(minutes); minute++) {
  while (performance.now() < startMs + minute * MINUTE_MS) {
    await Bun.sleep(CHECK_MS);
    await load.mustBeSound();
    const starved = load.starved(MINUTE_MS);
    if (starved.length > 0) throw new Error(`a minute without ${starved.join(", ")}`);
  }
  const usage = usageOf(pids, NODES.map(lab.dir));
  samples.push(usage);
  const figures = Object.entries(usage).map(([what, value]) => `${what}=${Math.round(value)}`);
  const won = (await lab.marks(NODES, "paxos.won")) - wonBefore;
  say(`minute ${minute}: ${figures.join(" ")} elections=${won}; ${load.report(NODES)}`);
}

say(await load.finish(checker));
if (samples.length < GROWTH_MINUTES_MIN)
  say(`growth is judged only in runs of ${GROWTH_MINUTES_MIN} minutes or more`);
else {
  const grown = growth(samples);
  if (grown.length > 0) throw new Error(grown.join("; "));
  say("memory, descriptors, threads and disk did not grow");
}
