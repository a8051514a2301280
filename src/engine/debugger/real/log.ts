/**
 * The log of a real cluster, with simulated keys, so that nothing signed here is valid outside. The
 * heads in each node's log are signed again as they are read. The register's head is part of Paxos's
 * chain of hashes and must stay as it is, so it is signed again when it reaches another node.
 */
import type { NodeImage } from "../../assembly/image.ts";
import { concatBytes, equalBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import { unlessDamaged } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { parseCheckpoint, signCheckpoint } from "../../log/format/checkpoint.ts";
import { parseNote, signaturesOf } from "../../log/format/note.ts";
import type { MergeConfig, WitnessPolicy } from "../../log/merge/config.ts";
import { needsWitnesses } from "../../log/merge/publish/witness-policy.ts";
import { headRecord } from "../../log/merge/records.ts";
import { registerRecord } from "../../paxos/services/register.ts";
import { ScriptedLog } from "../../sim/log/scripted.ts";
import type { LogSettings, MergeInput, PaxosBackend } from "../../sim/log/world.ts";
import { DAEMON } from "../../sim/world/process.ts";
import { logKeys, replicatedKeys } from "../../store/keys.ts";
import { lazyTreeOver, type RankedRows } from "../../store/ranked.ts";
import { decodeStored, encodeStored, wroteAtOf } from "../../store/value.ts";
import { inferWitnesses } from "./faults.ts";
import type { RealStore } from "./store.ts";

/** The empty policy: if all real witnesses work, the simulated log runs without any. */
const NO_WITNESSES: WitnessPolicy = { witnesses: [], quorum: null, problem: null };

function hasWitnesses(paxos: RealStore): boolean {
  const register = paxos.known().view.get(replicatedKeys.register(paxos.log));
  return needsWitnesses(register && registerRecord.decode(register.value).head);
}

function replicasOf(paxos: RealStore): PaxosBackend {
  const isWitnessed = hasWitnesses(paxos);
  const settingsOf = (id: NodeId): LogSettings => {
    const { merge } = paxos.memberOf(id).settings;
    const { logPublicKey: _, cosignerKeys: __, receiptKeys: ___, ...keyless } = merge;
    return isWitnessed ? { ...keyless, witnessPolicy: NO_WITNESSES } : keyless;
  };
  return {
    paxos,
    settings: new Map(paxos.nodeIds.map((id) => [id, settingsOf(id)])),
    checkers: {
      newest: 0,
      valueAt: (key) => paxos.known().view.get(key) ?? { version: 0, value: null },
    },
  };
}

/** Signs the heads in a log's rows again with the simulated key. A damaged row stays damaged. */
function withHeadsSigned(rows: RankedRows, config: MergeConfig, seed: Uint8Array): RankedRows {
  const { log, origin } = config;
  const newest = [logKeys.published(log), logKeys.cosigned(log)];
  const earlier = logKeys.head(log, 0).subarray(0, -8);
  const signed = (key: Uint8Array, stored: Uint8Array): Uint8Array | undefined =>
    unlessDamaged(() => {
      const head = headRecord.decode(decodeStored("log", key, stored));
      const note = signCheckpoint({ origin, size: head.size, root: head.root }, seed);
      return encodeStored(key, headRecord.encode({ ...head, note }), wroteAtOf(stored));
    });
  const kept = new Map<number, Uint8Array>();
  return {
    count: rows.count,
    keyAt: (rank) => rows.keyAt(rank),
    bytesBefore: (rank) => rows.bytesBefore(rank),
    storedAt(rank) {
      const key = rows.keyAt(rank);
      const isNewest = newest.some((each) => equalBytes(each, key));
      if (!isNewest && !equalBytes(key.subarray(0, -8), earlier)) return rows.storedAt(rank);
      const stored = kept.get(rank) ?? signed(key, rows.storedAt(rank)) ?? rows.storedAt(rank);
      if (isNewest) kept.set(rank, stored);
      return stored;
    },
  };
}

export class RealLog extends ScriptedLog {
  private readonly logSeed: Uint8Array;

  constructor(paxos: RealStore, nodes: readonly NodeImage[], seed: number) {
    const { primary, secondaries, storages, frontends, backupquorum, storagequorum, cosign } =
      paxos.real.newest.merge;
    const shape = {
      primary,
      secondaries,
      storages,
      frontends,
      backupquorum,
      storagequorum,
      cosign,
    };
    super(seed, { ...shape, ...inferWitnesses(paxos), isPromotable: true }, replicasOf(paxos));
    this.needsWitnesses = hasWitnesses(paxos);
    this.logSeed = this.secret(primary, "log");
    for (const id of this.nodeIds) this.acceptOldHeads(id, this.service);
    for (const id of this.witnesses?.ids ?? []) this.acceptOldHeads(id, DAEMON);
    for (const id of this.nodeIds) if (!paxos.memberOf(id).hasLogKey) this.keyHolders.delete(id);
    for (const { id, dbs } of nodes) {
      const log = lazyTreeOver(withHeadsSigned(dbs.log, this.config(id), this.logSeed));
      this.world.changeDisk(id, (disk) => ({ ...disk, dbs: { ...disk.dbs, log } }));
    }
  }

  /** The register's head as a checkpoint of the simulated key, or null before `log init`. */
  newestCheckpoint(): string | null {
    const head = this.register()?.head ?? null;
    if (head === null) return null;
    return fromUtf8(this.signedNote(head.note, this.config(this.shape.primary)));
  }

  override addMachine(id: NodeId, sibling: NodeId): void {
    super.addMachine(id, sibling);
    this.acceptOldHeads(id, this.service);
  }

  private acceptOldHeads(id: NodeId, service: string): void {
    const make = this.world.node(id).services.get(service);
    if (make === undefined) return;
    this.world.setService(id, service, () => {
      const core = make();
      const config = this.config(this.shape.primary);
      const step: typeof core.step = (event, snap) =>
        core.step(
          event.kind === "request" ? { ...event, body: this.signed(event.body, config) } : event,
          snap,
        );
      return { name: core.name, memory: core, step };
    });
  }

  private signed(body: MergeInput, config: MergeConfig): MergeInput {
    if ("checkpoint" in body)
      return { ...body, checkpoint: this.signedNote(body.checkpoint, config) };
    if (body.kind !== "witness.add") return body;
    // An empty line separates the consistency proof from the checkpoint.
    const text = fromUtf8(body.body);
    const noteAt = text.indexOf("\n\n") + 2;
    const note = this.signedNote(utf8(text.slice(noteAt)), config);
    return { ...body, body: concatBytes(utf8(text.slice(0, noteAt)), note) };
  }

  private signedNote(checkpoint: Uint8Array, { origin, logPublicKey }: MergeConfig): Uint8Array {
    const note = parseNote(fromUtf8(checkpoint));
    if (signaturesOf(note, { name: origin, type: 1, publicKey: logPublicKey }).length > 0)
      return checkpoint;
    return signCheckpoint(parseCheckpoint(note.body), this.logSeed);
  }
}
