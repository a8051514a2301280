/**
 * Trust policies (C2SP tlog-policy): the known logs and witnesses, and how many witnesses must have
 * cosigned. The lines are `log VKEY [URL]`, `witness NAME VKEY [URL]`, `group NAME all|any|K
 * MEMBER…` and `quorum NAME|none`. A name is defined before use and belongs to at most one group,
 * so a witness counts once. Never contacts a witness: it counts the signatures already on a
 * checkpoint. A key of a type that we cannot verify is skipped: it counts as not having signed.
 */
import { toHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { byteOrderMarkOf, decodeText, normalizeNewlines } from "../../base/text.ts";
import { type Checkpoint, parseCheckpoint } from "./checkpoint.ts";
import { witnessedAt } from "./cosignature.ts";
import { isCosignerType, isKeyType } from "./key-types.ts";
import { type LogKey, verifyCheckpoint } from "./log-key.ts";
import {
  parseNote,
  parseVkey,
  signaturesOf,
  splitVkey,
  type Vkey,
  type VkeyParts,
} from "./note.ts";

/** C2SP requires support for 32 each of logs, witnesses and groups. */
const NAMES_MAX = 256;
const NONE = "none";

export type PolicyLog = { readonly vkey: Vkey; readonly url: string | null };
type PolicyWitness = {
  readonly kind: "witness";
  readonly name: string;
  /** The witness's verifier key, or null if the key was skipped. */
  readonly vkey: Vkey | null;
  readonly url: string | null;
};
export type PolicyMember =
  | PolicyWitness
  | {
      readonly kind: "group";
      readonly name: string;
      readonly threshold: number;
      readonly members: readonly PolicyMember[];
    };
/** A parsed trust policy. If `quorum` is null, no cosignature is required. */
export type TrustPolicy = {
  readonly logs: readonly PolicyLog[];
  readonly witnesses: readonly Vkey[];
  /** Every witness line, in order. */
  readonly named: readonly PolicyWitness[];
  readonly quorum: PolicyMember | null;
  readonly skipped: readonly SkippedKey[];
};
type SkippedKey = Pick<VkeyParts, "name" | "type"> & { readonly kind: "log" | "witness" };

export type PolicyVerdict = {
  readonly checkpoint: Checkpoint;
  readonly cosigned: readonly { readonly name: string; readonly timeSeconds: number }[];
  readonly times: ReadonlyMap<Vkey, number>;
};

type ParsedSoFar = {
  logs: PolicyLog[];
  named: Map<string, PolicyMember>;
  used: Set<string>;
  keys: Set<string>;
  skipped: SkippedKey[];
  quorum: PolicyMember | null | undefined;
};

/**
 * A policy may hold bytes that are not UTF-8, and names are compared as bytes. Such bytes become
 * lone surrogates, so that different names stay different.
 */
export function decodePolicy(bytes: Uint8Array): string {
  const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  let text = "";
  for (let from = 0, to = 0; from < bytes.length; from = to) {
    const isAscii = (bytes[from] as number) < 0x80;
    while (to < bytes.length && (bytes[to] as number) < 0x80 === isAscii) to++;
    const run = bytes.subarray(from, to);
    try {
      text += decoder.decode(run);
    } catch {
      for (const byte of run) text += String.fromCharCode(0xdc00 + byte);
    }
  }
  return text;
}

/** A file's text, whatever encoding and line endings an editor gave it. */
export const policyText = (bytes: Uint8Array): string =>
  normalizeNewlines(byteOrderMarkOf(bytes) === undefined ? decodePolicy(bytes) : decodeText(bytes));

/** Parses a trust policy. Throws LOG_ENCODING with the line number. */
export function parsePolicy(text: string): TrustPolicy {
  const draft: ParsedSoFar = {
    logs: [],
    named: new Map(),
    used: new Set(),
    keys: new Set(),
    skipped: [],
    quorum: undefined,
  };
  // biome-ignore lint/suspicious/noControlCharactersInRegex: a policy has no control characters but tab and LF
  if (/[\u0000-\u0008\u000b-\u001f\u007f]/.test(text))
    throw new EngineError(
      "LOG_ENCODING",
      "policy: a control character other than tab and line feed",
    );
  const lines = text.split("\n");
  if (lines.pop() !== "")
    throw new EngineError("LOG_ENCODING", "policy: the last line is not ended by a line feed");
  for (const [i, line] of lines.entries()) {
    const words = line.split(/[ \t]+/).filter((word) => word !== "");
    if (words[0] === undefined || words[0].startsWith("#")) continue;
    try {
      readLine(draft, words[0], words.slice(1));
    } catch (cause) {
      throw cause instanceof EngineError
        ? new EngineError("LOG_ENCODING", `policy line ${i + 1}: ${cause.message}`, { cause })
        : cause;
    }
  }
  if (draft.quorum === undefined)
    throw new EngineError(
      "LOG_ENCODING",
      "policy: no quorum line; `quorum none` asks for no cosignature",
    );
  const named = [...draft.named.values()].filter((each) => each.kind === "witness");
  const witnesses = named.flatMap(({ vkey }) => vkey ?? []);
  return { logs: draft.logs, witnesses, named, quorum: draft.quorum, skipped: draft.skipped };
}

function readLine(draft: ParsedSoFar, keyword: string, words: readonly string[]): void {
  switch (keyword) {
    case "log":
      readLog(draft, words);
      break;
    case "witness":
      readWitness(draft, words);
      break;
    case "group":
      readGroup(draft, words);
      break;
    case "quorum":
      readQuorum(draft, words);
      break;
    default:
      throw wrong(`${JSON.stringify(keyword)}, expected log, witness, group or quorum`);
  }
}

function readLog(draft: ParsedSoFar, [vkeyText, url, ...more]: readonly string[]): void {
  if (vkeyText === undefined || more.length > 0) throw wrong("expected log VKEY [URL]");
  const vkey = takeKey(draft, "log", vkeyText);
  if (vkey !== null) draft.logs.push({ vkey, url: url ?? null });
}

function readWitness(draft: ParsedSoFar, [name, vkeyText, url, ...more]: readonly string[]): void {
  if (name === undefined || vkeyText === undefined || more.length > 0)
    throw wrong("expected witness NAME VKEY [URL]");
  define(draft, {
    kind: "witness",
    name,
    vkey: takeKey(draft, "witness", vkeyText),
    url: url ?? null,
  });
}

function readGroup(draft: ParsedSoFar, [name, rule, ...names]: readonly string[]): void {
  if (name === undefined || rule === undefined || names.length === 0)
    throw wrong("expected group NAME all|any|K MEMBER…");
  const threshold =
    rule === "all" ? names.length : rule === "any" ? 1 : /^[0-9]+$/.test(rule) ? Number(rule) : 0;
  if (threshold < 1 || threshold > names.length)
    throw wrong(`threshold ${rule}, expected all, any, or 1 to ${names.length}`);
  const members = names.map((each) => {
    if (draft.used.has(each))
      throw wrong(`${each} is listed a second time: a witness would count twice`);
    draft.used.add(each);
    return defined(draft, each);
  });
  define(draft, { kind: "group", name, threshold, members });
}

function readQuorum(draft: ParsedSoFar, [name, ...more]: readonly string[]): void {
  if (name === undefined || more.length > 0) throw wrong("expected quorum NAME or quorum none");
  if (draft.quorum !== undefined) throw wrong("a second quorum line");
  draft.quorum = name === NONE ? null : defined(draft, name);
}

/** Parses a key, which must be new among lines of this kind. Null if its type is unknown. */
function takeKey(draft: ParsedSoFar, kind: "log" | "witness", text: string): Vkey | null {
  const { name, type, publicKey } = splitVkey(text);
  const slot = `${kind} ${toHex(publicKey)}`;
  if (draft.keys.has(slot)) throw wrong(`the public key of ${name} is listed a second time`);
  draft.keys.add(slot);
  if (!isKeyType(type)) {
    draft.skipped.push({ kind, name, type });
    return null;
  }
  if (kind === "witness" && !isCosignerType(type))
    throw wrong(`key of type ${type}, a witness has one of type 4 or 6`);
  return parseVkey(text);
}

function define(draft: ParsedSoFar, member: PolicyMember): void {
  if (member.name === NONE || draft.named.has(member.name))
    throw wrong(`the name ${member.name} is taken`);
  if (draft.named.size >= NAMES_MAX) throw wrong(`more than ${NAMES_MAX} witnesses and groups`);
  draft.named.set(member.name, member);
}

function defined(draft: ParsedSoFar, name: string): PolicyMember {
  const member = draft.named.get(name);
  if (member === undefined) throw wrong(`${name} is not defined above this line`);
  return member;
}

const wrong = (what: string): EngineError => new EngineError("LOG_ENCODING", what);

// ------------------------------------------------------------------ checking

/**
 * Returns the checkpoint if one of the policy's logs signed it and the quorum cosigned it. `log` is
 * used if the policy names none. Throws LOG_SIGNATURE, naming who is missing, or LOG_ENCODING.
 */
export function checkPolicy(note: string, policy: TrustPolicy, log?: LogKey): PolicyVerdict {
  const signer = namesLogs(policy) ? policyLogKey(note, policy) : (log ?? null);
  if (signer === null) throw unknownLogError(note, policy);
  const checkpoint = verifyCheckpoint(utf8(note), signer);
  const times = new Map<Vkey, number>();
  for (const each of policy.witnesses) {
    const timeSeconds = witnessedAt(note, each);
    if (timeSeconds !== null) times.set(each, timeSeconds);
  }
  if (policy.quorum !== null && !witnessed(policy.quorum, times))
    throw new EngineError(
      "LOG_SIGNATURE",
      `quorum not reached: ${shortfall(policy.quorum, times)}`,
    );
  return {
    checkpoint,
    cosigned: [...times].map(([{ name }, timeSeconds]) => ({ name, timeSeconds })),
    times,
  };
}

/**
 * The latest time at or after which a whole quorum has cosigned, or null if none has. A cosignature
 * dated after `secondsMax` does not count.
 */
export function quorumTime(
  quorum: PolicyMember,
  times: ReadonlyMap<Vkey, number>,
  secondsMax: number,
): number | null {
  const signers = new Set<Vkey>();
  for (const [vkey, timeSeconds] of [...times].sort(([, a], [, b]) => b - a))
    if (timeSeconds <= secondsMax && witnessed(quorum, signers.add(vkey))) return timeSeconds;
  return null;
}

/** Whether the policy has log lines. If all their keys were skipped, it accepts no log. */
const namesLogs = ({ logs, skipped }: TrustPolicy): boolean =>
  logs.length > 0 || skipped.some(({ kind }) => kind === "log");

/**
 * Returns the policy's key for the checkpoint's origin, or null. If several match, it picks the key
 * that a signature line names. Nothing is verified yet.
 */
export function policyLogKey(note: string, { logs }: TrustPolicy): Vkey | null {
  const parsed = parseNote(note);
  const { origin } = parseCheckpoint(parsed.body);
  const known = logs.map(({ vkey }) => vkey).filter(({ name }) => name === origin);
  return known.find((each) => signaturesOf(parsed, each).length > 0) ?? known[0] ?? null;
}

function unknownLogError(note: string, { logs }: TrustPolicy): EngineError {
  const { origin } = parseCheckpoint(parseNote(note).body);
  const known = logs.map(({ vkey }) => vkey.name).join(", ") || "none";
  return new EngineError(
    "LOG_SIGNATURE",
    `checkpoint of ${origin}, for which the policy has no usable key; its logs are ${known}`,
  );
}

/** The names of the witnesses that could complete the quorum, or null if these keys form it. */
export function missingWitnesses(
  quorum: PolicyMember | null,
  keys: ReadonlySet<Vkey>,
): string | null {
  if (quorum === null || witnessed(quorum, keys)) return null;
  if (quorum.kind === "witness") return quorum.name;
  return quorum.members.flatMap((each) => missingWitnesses(each, keys) ?? []).join(", ");
}

function witnessed(member: PolicyMember, keys: Pick<ReadonlySet<Vkey>, "has">): boolean {
  if (member.kind === "witness") return member.vkey !== null && keys.has(member.vkey);
  return member.members.filter((each) => witnessed(each, keys)).length >= member.threshold;
}

/** Describes the cosignatures that a witness or group of the policy lacks. */
function shortfall(member: PolicyMember, times: ReadonlyMap<Vkey, number>): string {
  if (member.kind === "witness") return `no cosignature of ${member.name}`;
  const missing = member.members.filter((each) => !witnessed(each, times));
  const got = member.members.length - missing.length;
  return `${member.name} has ${got} of ${member.threshold}, missing ${missing.map((each) => each.name).join(", ")}`;
}
