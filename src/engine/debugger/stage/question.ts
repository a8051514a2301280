/**
 * Reads the words of `whatif FAULT during VERBS`, and puts nodes in the place of the roles that they name.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Frame } from "../../sim/world/network.ts";
import { splitAtSeparators, type VerbCall, type Word } from "../grammar/grammar.ts";
import { VerbArgs } from "../grammar/words.ts";

export type Question = {
  readonly fault: readonly VerbCall[];
  readonly verbs: readonly VerbCall[];
  /** Whether the fault comes before each message, even if the verbs run a design. */
  readonly isByMessage: boolean;
  readonly isJson: boolean;
};

export const ROLES = [
  ...["requester", "provider", "leader", "master", "follower", "primary", "secondary"],
  ...["storage", "frontend", "owner", "mirror", "gateway", "sender", "receiver"],
  ...["repairer", "converter"],
];
const OF_MESSAGE = /\b(sender|receiver)\b/;
/** The verbs that act on one message. Unless they name it, that is the next to arrive. */
const ON_MESSAGE = ["drop", "dup", "delay"];
const OPTION = /^(--json|(--)?each=.*)$/;

const plain = (value: string): Word => ({ key: null, value });
const textOf = ({ key, value }: Word): string => (key === null ? value : `${key}=${value}`);

export function readQuestion(call: VerbCall): Question {
  const [given, rest] = [true, false].map((is) =>
    call.filter((w) => OPTION.test(textOf(w)) === is),
  );
  const options = new VerbArgs("whatif", given ?? []);
  const isJson = options.option("json");
  const each = options.optionValue("each") ?? "step";
  if (!["step", "message"].includes(each))
    throw options.refuse(`each is ${each}, expected step or message`);
  const at = (rest ?? []).findIndex((word) => textOf(word) === "during");
  const fault = splitAtSeparators(rest?.slice(0, Math.max(0, at)) ?? []).map(withoutAny);
  const verbs = splitAtSeparators(rest?.slice(at + 1) ?? []);
  if (fault.length === 0 || verbs.length === 0)
    throw options.refuse("expected `whatif FAULT during VERBS`; `help whatif` has an example");
  const namesMessage = (verb: VerbCall): boolean =>
    actsOnMessage(verb) || verb.some(({ value }) => OF_MESSAGE.test(value));
  return { fault, verbs, isJson, isByMessage: each === "message" || fault.some(namesMessage) };
}

/** `drop any` and `drop any message` are a bare `drop`. */
const withoutAny = (verb: VerbCall): VerbCall =>
  actsOnMessage(verb) ? verb.filter(({ value }) => !/^(any|\*|messages?)$/.test(value)) : verb;

/** Whether a verb acts on one message. `next=`, a transaction or a bare route make it a lasting rule. */
function actsOnMessage([name, first, ...rest]: VerbCall): boolean {
  const isRule = /→|->|^\d+\.\d+$/.test(first?.value ?? "") || rest.some(({ key }) => key !== null);
  return ON_MESSAGE.includes(name?.value ?? "") && !isRule;
}

/** The kind of message to which a fault such as `drop sync.chunk` is limited, or null. */
export const kindNamedBy = ([first = []]: readonly VerbCall[]): string | null =>
  (actsOnMessage(first) && /^[a-z]+\.[a-z-]+$/.exec(first[1]?.value ?? "")?.[0]) || null;

/** What the words of a question stand for at one place of the fault. */
export type Casting = {
  readonly nodes: readonly NodeId[];
  readonly roles: ReadonlyMap<string, NodeId>;
  /** The message that arrives next, if the fault comes before each. */
  readonly frame: Frame | null;
};

/** A verb of a fault with nodes for its roles. `partition NODE` cuts the node off from all others. */
export function castFault(verb: VerbCall, { nodes, roles, frame }: Casting): VerbCall {
  const nodeFor = (word: string): string => {
    if (!ROLES.includes(word) || nodes.some((id) => id === word)) return word;
    const id = roles.get(word);
    if (id !== undefined) return id;
    const known = [...roles].map(([role, node]) => `${role} (${node})`).join(", ");
    throw new EngineError("PARSE", `no node is the ${word} here; there are ${known || "no roles"}`);
  };
  const [name = plain(""), ...given] = verb;
  // In `volume mirror remove`, the second word belongs to the verb's name.
  const isOfName = (at: number): boolean => name.value === "volume" && at === 0;
  const words = given.map((word, at) =>
    isOfName(at)
      ? word
      : { ...word, value: word.value.replaceAll(/(?<![\w.])[a-z]+(?![\w.])/g, nodeFor) },
  );
  const [first] = words;
  if (frame !== null && actsOnMessage(verb) && kindNamedBy([verb]) === null)
    return [name, plain(frame.kind), plain(`${frame.from}→${frame.to}`), ...words];
  if (name.value !== "partition" || words.length !== 1 || /→|->/.test(first?.value ?? ""))
    return [name, ...words];
  const others = nodes.filter((id) => !first?.value.split(",").includes(id));
  return [name, ...words, plain(others.join(","))];
}

/** The roles that a fault names, apart from those of a message. */
export const rolesIn = (fault: readonly VerbCall[]): string[] => {
  const words = fault.flatMap((verb) => verb.slice(1).flatMap(({ value }) => value.split(/\W/)));
  return ROLES.filter((role) => !OF_MESSAGE.test(role) && words.includes(role));
};
