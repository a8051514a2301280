/**
 * The guided tours that are compiled into the binary. A tour is a scenario: its first comment is
 * the title, the comments of each stanza explain that step, and a last stanza without verbs sums up.
 */
import auditedPut from "../../fixtures/tours/audited-put.txt";
import erasure from "../../fixtures/tours/erasure.txt";
import founding from "../../fixtures/tours/founding.txt";
import leaderDies from "../../fixtures/tours/leader-dies.txt";
import lockFence from "../../fixtures/tours/lock-fence.txt";
import merge from "../../fixtures/tours/merge.txt";
import paxosWrite from "../../fixtures/tours/paxos-write.txt";
import rehearse from "../../fixtures/tours/rehearse.txt";
import repair from "../../fixtures/tours/repair.txt";
import s3LeaderDies from "../../fixtures/tours/s3-leader-dies.txt";
import slowDisk from "../../fixtures/tours/slow-disk.txt";
import slowSecondary from "../../fixtures/tours/slow-secondary.txt";
import snapshot from "../../fixtures/tours/snapshot.txt";
import staleMirror from "../../fixtures/tours/stale-mirror.txt";
import storeSync from "../../fixtures/tours/store-sync.txt";
import volumeResend from "../../fixtures/tours/volume-resend.txt";
import whatif from "../../fixtures/tours/whatif.txt";
import { EngineError } from "../engine/base/errors.ts";
import { nearestWord } from "../engine/base/nearest.ts";
import { parseScenario, type VerbCall } from "../engine/debugger/grammar/grammar.ts";

export type TourStep = {
  readonly explanation: readonly string[];
  /** The step's command lines, as a user would type them. */
  readonly commands: readonly string[];
  readonly calls: readonly VerbCall[];
};

export type Tour = {
  readonly name: string;
  readonly title: string;
  readonly steps: readonly TourStep[];
  readonly ending: readonly string[];
  /** The whole scenario. */
  readonly text: string;
};

/** The tours, in the order in which to take them. */
const TEXTS: Readonly<Record<string, string>> = {
  "paxos-write": paxosWrite,
  "leader-dies": leaderDies,
  "slow-disk": slowDisk,
  "lock-fence": lockFence,
  "store-sync": storeSync,
  whatif,
  founding,
  merge,
  "slow-secondary": slowSecondary,
  "volume-resend": volumeResend,
  "stale-mirror": staleMirror,
  snapshot,
  "s3-leader-dies": s3LeaderDies,
  erasure,
  "audited-put": auditedPut,
  repair,
  rehearse,
};

export const allTours = (): Tour[] =>
  Object.entries(TEXTS).map(([name, text]) => tourOf(name, text));

/** Finds a tour by its name. Throws NOT_FOUND. */
export function tourNamed(wanted: string): Tour {
  const found = allTours().find(({ name }) => name === wanted);
  if (found !== undefined) return found;
  const names = Object.keys(TEXTS);
  const guess = nearestWord(wanted, names);
  const advice =
    guess === null ? `the tours are ${names.join(", ")}` : `did you mean \`cairn tour ${guess}\`?`;
  throw new EngineError("NOT_FOUND", `unknown tour ${JSON.stringify(wanted)}; ${advice}`);
}

function tourOf(name: string, text: string): Tour {
  const [heading = "", , ...body] = text.split("\n");
  const stanzas = parseScenario(body.join("\n")).map(({ lines }): TourStep => {
    const verbs = lines.filter((line) => line.kind === "verbs");
    return {
      explanation: lines.flatMap((line) => (line.kind === "comment" ? [line.text.slice(2)] : [])),
      commands: verbs.map((line) => line.text),
      calls: verbs.flatMap((line) => line.calls),
    };
  });
  const ending = stanzas.pop()?.explanation ?? [];
  return { name, title: heading.slice(2), steps: stanzas, ending, text };
}
