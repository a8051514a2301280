/**
 * Tells which commands of a session are faults, which repair one, and which are requests.
 */
import { wordTable } from "../../base/usual-words.ts";
import { printCalls, type VerbCall } from "../grammar/grammar.ts";

/** A fault of a session. */
export type Fault = {
  /** The index of its command, where the `world` line has 0. */
  readonly at: number;
  readonly name: string;
  /** What takes the place of that command in a session without the fault, or null if nothing does. */
  readonly instead: VerbCall | null;
};

/** The verbs that inject a fault, each with the arguments that make it do something else. */
const FAULT_VERBS = wordTable({
  "drop, dup, delay, hold, partition, isolate, restart-router, slow, pause, suspend, clock": [],
  "stop, restart, reboot, lose-disk, twin, hangup, fault, when": [],
  "flip, forge, file, damage, corrupt, latch, sync spoil": [],
  "crash, liar": ["off"],
  "disk, space": ["free", "enough", "resume"],
  mirror: ["start", "resume"],
  "data-disk": ["list", "mount"],
  folder: ["save"],
  witness: ["honest"],
  webhook: ["up"],
});

/** The verbs that only repair a fault, let time pass or set up the debugger. */
const STEERING_VERBS =
  "start resume heal release deliver run continue step sleep outcome break trace".split(" ");

/** A window of this size is never full in a session. */
const BOUNDLESS_WINDOW = { key: "window", value: "1G" };

const harmlessWordsOf = ([first, second]: VerbCall): readonly string[] | undefined =>
  FAULT_VERBS.get(`${first?.value} ${second?.value}`) ?? FAULT_VERBS.get(first?.value ?? "");

function isFault(call: VerbCall): boolean {
  const harmless = harmlessWordsOf(call);
  return harmless !== undefined && !call.some(({ key, value }) => harmless.includes(key ?? value));
}

/** Whether a command asks the cluster for something, as a client or an operator. */
export const isRequest = (call: VerbCall): boolean =>
  harmlessWordsOf(call) === undefined && !STEERING_VERBS.includes(call[0]?.value ?? "");

/** The faults among a session's commands, oldest first. A `window=` of its world counts as one. */
export function faultsIn([worldLine = [], ...calls]: readonly VerbCall[]): Fault[] {
  const limits = worldLine
    .filter(({ key }) => key === BOUNDLESS_WINDOW.key)
    .map((word) => ({
      at: 0,
      name: `the window's limit, \`${printCalls([[word]])}\``,
      instead: worldLine.map((each) => (each === word ? BOUNDLESS_WINDOW : each)),
    }));
  const injected = calls.flatMap((call, at) =>
    isFault(call) ? { at: at + 1, name: `\`${printCalls([call])}\``, instead: null } : [],
  );
  return [...limits, ...injected];
}
