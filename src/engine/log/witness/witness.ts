/**
 * A witness for other people's logs (C2SP tlog-witness), without sockets or clocks. It decides one
 * request at a time, and cosigns a checkpoint only once that is durable.
 */
import { toHex } from "../../base/bytes.ts";
import { publicKeyOf } from "../../base/ed25519.ts";
import { EngineError } from "../../base/errors.ts";
import { escapeLine } from "../../base/text.ts";
import type { Files } from "../../host/files.ts";
import { type Task, TaskMutex } from "../../host/task.ts";
import { cosign } from "../format/cosignature.ts";
import type { LogKey } from "../format/log-key.ts";
import { splitVkey, vkeyOf } from "../format/note.ts";
import {
  type CheckpointOffer,
  type ConflictKind,
  checkOffer,
  parseAddCheckpoint,
  parseWitnessedTree,
} from "./decide.ts";
import {
  readWitnessState,
  STATE_FILE,
  saveEvidence,
  type WitnessState,
  witnessHash,
  writeWitnessState,
} from "./directory.ts";

export const KEY_FILE = "witness.key";

export type WitnessDeps = {
  readonly files: Files;
  /** The folder of `files`, for messages. */
  readonly dir: string;
  readonly logs: readonly LogKey[];
  /** The seed in the key file, or null without one. */
  readKey(): Uint8Array | null;
  newSeed(): Uint8Array;
  /** Creates the key file, whole and durable. */
  storeKey(seed: Uint8Array): void;
  timeMs(): number;
  logLine(text: string): void;
};
export type WitnessReply = { readonly status: number; readonly text: string };

/**
 * Opens or creates a witness. The first start stores the state before the key, so a key alone means
 * that the state was lost. Throws WITNESS_STATE_LOST, or BAD_OPTION if the witness has another name.
 */
export function* openWitness(deps: WitnessDeps, name: string | undefined): Task<LogWitness> {
  const { files, dir } = deps;
  let [seed, state] = [deps.readKey(), readWitnessState(files, dir)];
  if (seed === null && Object.keys(state?.logs ?? {}).length === 0) {
    seed = deps.newSeed();
    const publicKey = publicKeyOf(seed);
    const vkey = vkeyOf(name ?? `witness-${toHex(publicKey.subarray(0, 4))}`, 4, publicKey);
    state = { vkey, logs: {} };
    yield* writeWitnessState(files, state);
    deps.storeKey(seed);
    deps.logLine(`created a new key in ${dir}/${KEY_FILE}`);
  }
  const lost = (what: string): EngineError =>
    new EngineError("WITNESS_STATE_LOST", `${dir}/${what}`);
  if (state === null) throw lost(`${STATE_FILE} is missing, but the key is there`);
  if (seed === null) throw lost(`${KEY_FILE} is missing, but the witness has cosigned with it`);
  const own = splitVkey(state.vkey).name;
  if (state.vkey !== vkeyOf(own, 4, publicKeyOf(seed)))
    throw lost(`${STATE_FILE} belongs to another key than ${KEY_FILE}`);
  if (name !== undefined && name !== own)
    throw new EngineError("BAD_OPTION", `--name ${name}: the witness in ${dir} is called ${own}`);
  return new LogWitness(deps, seed, state);
}

export class LogWitness {
  readonly name: string;
  readonly vkey: string;
  private readonly deps: WitnessDeps;
  private readonly seed: Uint8Array;
  private readonly lock = new TaskMutex();
  private logs: WitnessState["logs"];
  /** Whether this process has synced the state. What it read at its start may not be durable. */
  private isSynced = false;
  /** The last warning on each subject, since a refused log tries again every few seconds. */
  private readonly warnings = new Map<string, string>();

  constructor(deps: WitnessDeps, seed: Uint8Array, { vkey, logs }: WitnessState) {
    this.name = splitVkey(vkey).name;
    this.vkey = vkey;
    this.deps = deps;
    this.seed = seed;
    this.logs = logs;
  }

  /** The last cosigned checkpoint of the log whose origin has this SHA-256, in hex. */
  checkpointOf(originHash: string): string | undefined {
    return this.logs[originHash];
  }

  /** Answers `add-checkpoint`. Throws if the state cannot be stored. */
  *add(body: Uint8Array): Task<WitnessReply> {
    const offer = parseAddCheckpoint(body, this.deps.logs);
    return "status" in offer ? offer : yield* this.lock.hold(this.decide(offer));
  }

  private *decide(offer: CheckpointOffer): Task<WitnessReply> {
    const { name, seed, vkey, deps } = this;
    const log = witnessHash(offer.checkpoint.origin);
    const known = this.logs[log];
    const refusal = checkOffer(offer, parseWitnessedTree(known));
    if (refusal?.conflict !== undefined && known !== undefined)
      yield* this.report(refusal.conflict, known, offer);
    if (refusal !== null) return refusal;
    const timeSeconds = Math.max(1, Math.floor(deps.timeMs() / 1_000));
    const line = cosign({ name, seed, note: offer.note, timeSeconds });
    const logs = { ...this.logs, [log]: offer.note + line };
    try {
      // A client that replays the last checkpoint causes at most one write per second.
      if (logs[log] !== known || !this.isSynced)
        yield* writeWitnessState(deps.files, { vkey, logs });
    } catch (error) {
      if (error instanceof EngineError) this.warn(STATE_FILE, `cannot cosign: ${error.message}`);
      throw error;
    }
    this.logs = logs;
    this.isSynced = true;
    this.warnings.delete(STATE_FILE);
    return { status: 200, text: line };
  }

  private *report(kind: ConflictKind, known: string, offer: CheckpointOffer): Task {
    const { files, dir } = this.deps;
    const { origin } = offer.checkpoint;
    const ours = `the one cosigned at size ${parseWitnessedTree(known).size}`;
    const what =
      kind === "fork"
        ? `${origin} has forked: it signed a checkpoint that conflicts with ${ours}`
        : `${origin} may have forked: a checkpoint came with a wrong proof that it extends ${ours}`;
    try {
      const folder = yield* saveEvidence(files, kind, known, offer);
      this.warn(`${kind} ${origin}`, `${what}; see ${dir}/${folder}`);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.warn(`${kind} ${origin}`, `${what}; the evidence is not kept: ${error.message}`);
    }
  }

  private warn(subject: string, text: string): void {
    if (this.warnings.get(subject) !== text) this.deps.logLine(`warning: ${escapeLine(text)}`);
    this.warnings.set(subject, text);
  }
}
