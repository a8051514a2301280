/**
 * Sessions that travel in time, for the tests and for the experiments `repl-travel` and `repl-undo`:
 * random sessions that compare checkpoints with a plain replay, and the cost of `undo`.
 */
import { nextBelow, type Prng, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";

export type Kind = {
  readonly name: string;
  readonly world: string;
  /** The n-th command of a steady workload. */
  work(n: number): string;
  /** Further commands of a random session, separated by `|`. `@` is a node and `#` a small number. */
  readonly others: string;
};

export const GENERAL =
  "step #|step #0|run #00ms|run #s show=none|crash @|start @|start @|pause @|resume @|resume @|deliver #|drop #|dup #|delay # 30ms|hold * @→@|release|partition @→@|heal";

export const KINDS: readonly Kind[] = [
  {
    name: "sync",
    world: "world sync profile=default last=30 keep=5 laggard=c(2) chunk-keys=4",
    work: (n) => `kv put k${n % 100} v${n}`,
    others:
      "kv put k# x start|kv get k#|start c|write #|trim|sync status|break message paxos.begin|break off",
  },
  {
    name: "merge",
    world: "world merge",
    work: (n) => (n % 10 === 0 ? "round" : `add a entry${n}`),
    others: "add b x#|round|merge fetch|merge queue|merge backup s1 start|merge dist start",
  },
  {
    name: "promotion",
    world: "world promotion",
    work: (n) => (n % 10 === 0 ? "round" : `add b entry${n}`),
    others: "round adds=c:#|merge promote @|merge promote @ start|follow|follow @|merge dist start",
  },
  {
    name: "witness",
    world: "world witness",
    work: (n) => (n % 10 === 0 ? "round" : `add b entry${n}`),
    others: "round adds=c:#|merge dist start|witness w1 late|witness w2 garbled|policy @ unset",
  },
  {
    name: "volume",
    world: "world volume",
    work: (n) => (n % 10 === 0 ? "flush v" : `write v at=${(n % 100) * 4_096}`),
    others:
      "write v at=512 bytes=512|write v count=# fua client=#|read v count=#|flush v|trim v count=#|mirror @ kill|verify v|txns|owner @|resync @",
  },
  {
    name: "table",
    world: "world table nodes=4 gateway=slaves-only",
    work: (n) => (n % 2 === 1 ? `put k${n % 100} 2500` : `get k${(n - 1) % 100}`),
    others: "put k# 3500 start|put k# 3500 cut=2200|get k#|rm k#|gc|scrub|chunks|load # 2000",
  },
  {
    name: "node",
    world: "world node keep=5",
    work: (n) => [`kv put k${n} v`, `put k${n} 2500`, "write v fua", "round adds=a:1"][n % 4] ?? "",
    others:
      "put k# 3500 start|get k#|gc|read v|kv get k#|paxos trim|sync force @|merge promote @|follow|merge dist start",
  },
];

/** One of the commands in `choices`, with a node for each `@` and a small number for each `#`. */
export const drawLine = (rng: Prng, choices: string, nodes: readonly string[]): string =>
  pickRandom(rng, choices.split("|"))
    .replaceAll("@", () => pickRandom(rng, nodes))
    .replaceAll("#", () => String(1 + nextBelow(rng, 4)));

const say = (scenario: Scenario, line: string): string[] => scenario.answer(parseCalls(line));

/** The answer to a command, and everything that shows the state after it. */
function observed(scenario: Scenario, line: string): string {
  const answer = say(scenario, `${line}; status; queue; events 3; break`);
  return [...answer, scenario.open?.world.trace.hash].join("\n");
}

/**
 * Runs random commands and jumps in two sessions, of which one keeps checkpoints and the other
 * always replays from the start. Returns the first difference, or null.
 */
export function compareTravel(kind: Kind, seed: number, count: number): string | null {
  const rng = prng(seed);
  const [fast, plain] = [new Scenario(areas, { keepsCheckpoints: true }), new Scenario(areas)];
  for (const scenario of [fast, plain]) say(scenario, kind.world);
  const nodes = plain.open?.world.nodeIds() ?? [];
  const jump = (): string => {
    const number = 1 + nextBelow(rng, say(plain, "commands").length);
    return pickRandom(rng, ["undo", "undo", "undo 3", "redo", `goto ${number}`]);
  };
  const from = (choices: string) => (): string => drawLine(rng, choices, nodes);
  for (let n = 1; n <= count; n++) {
    const work = (): string => kind.work(n);
    const line = pickRandom(rng, [
      jump,
      work,
      from(kind.others),
      from(kind.others),
      from(GENERAL),
    ])();
    const [got, wanted] = [observed(fast, line), observed(plain, line)];
    if (got !== wanted)
      return `${kind.name}, seed ${seed}, command ${n} (${line}):\n${got}\nexpected:\n${wanted}`;
  }
  return null;
}

function cpuMs(work: () => void): number {
  const before = process.cpuUsage();
  work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

const UNDO_COUNT = 20;
const SHARE_MAX = 0.1;

/** One line: the CPU time of `undo` after `count` commands, as a share of a full replay. */
function measureUndo(kind: Kind, count: number): { line: string; share: number } {
  const lines = Array.from({ length: count }, (_, n) => kind.work(n + 1));
  const played = (keepsCheckpoints: boolean): { scenario: Scenario; ms: number } => {
    const scenario = new Scenario(areas, { keepsCheckpoints });
    const ms = cpuMs(() => {
      for (const line of [`world ${kind.name}`, ...lines]) say(scenario, line);
    });
    return { scenario, ms };
  };
  const timed = (scenario: Scenario, line: string): number => {
    Bun.gc(true); // the garbage of earlier work is not this command's cost
    return cpuMs(() => say(scenario, line));
  };
  const warm = played(false).scenario;
  const replayMs = Math.min(timed(warm, "undo"), timed(warm, "undo"));
  const plainMs = played(false).ms;
  const { scenario, ms } = played(true);
  const undos = Array.from({ length: Math.min(UNDO_COUNT, count) }, () => timed(scenario, "undo"));
  const share = undos.reduce((sum, each) => sum + each) / undos.length / replayMs;
  const percent = (part: number): string => `${(100 * part).toFixed(1)}%`;
  const [first = 0] = undos;
  return {
    line: `${kind.name}, ${count} commands: full replay ${replayMs.toFixed(0)} ms; first undo ${percent(first / replayMs)}, mean of ${undos.length} in a row ${percent(share)}, worst ${percent(Math.max(...undos) / replayMs)}; checkpoints add ${percent(ms / plainMs - 1)} to the commands`,
    share,
  };
}

type Outcome = { readonly isOk: boolean; readonly says: readonly string[] };

export function undoExperiment(counts: readonly number[]): Outcome {
  const rows = KINDS.flatMap((kind) => counts.map((count) => measureUndo(kind, count)));
  return {
    isOk: rows.every(({ share }) => share <= SHARE_MAX),
    says: rows.map(({ line }) => line),
  };
}

export function travelExperiment(count: number): Outcome {
  const differences = KINDS.flatMap((kind) =>
    Array.from({ length: count }, (_, at) => compareTravel(kind, at + 1, 100) ?? []).flat(),
  );
  const summary = `${count} sessions of each kind, of 100 commands: ${differences.length} differ`;
  return { isOk: differences.length === 0, says: [summary, ...differences] };
}
