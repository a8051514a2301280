/**
 * The log of a real cluster, with simulated keys, so that nothing signed here is valid outside. The
 * stored heads keep their old signatures, because they are part of Paxos's chain of hashes. Such a
 * head gets the simulated key's signature when it reaches a secondary or a frontend.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { parseCheckpoint, signCheckpoint } from "../../log/format/checkpoint.ts";
import { parseNote, signaturesOf } from "../../log/format/note.ts";
import type { MergeConfig, WitnessPolicy } from "../../log/merge/config.ts";
import { needsWitnesses } from "../../log/merge/publish/witness-policy.ts";
import { registerRecord } from "../../paxos/services/register.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { StoryCluster } from "../log/story.ts";
import type { LogSettings, MergeIn, Replicas } from "../log/world.ts";
import type { RealStore } from "./store.ts";

/** Outside witnesses are not simulated, so a log that has some goes on without them. */
const NO_WITNESSES: WitnessPolicy = { witnesses: [], quorum: null, problem: null };

function replicasOf(paxos: RealStore): Replicas {
  const register = paxos.known().view.get(replicatedKeys.register(paxos.log));
  const isWitnessed = needsWitnesses(register && registerRecord.decode(register.value).head);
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

export class RealLog extends StoryCluster {
  private readonly logSeed: Uint8Array;

  constructor(paxos: RealStore, seed: number) {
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
    super(seed, { ...shape, isPromotable: true }, replicasOf(paxos));
    this.logSeed = this.secret(primary, "log");
    for (const id of this.nodeIds) this.acceptOldHeads(id);
  }

  private acceptOldHeads(id: NodeId): void {
    const make = this.world.node(id).services.get(this.service);
    if (make === undefined) return;
    this.world.setService(id, this.service, () => {
      const core = make();
      const config = this.config(id);
      const step: typeof core.step = (event, snap) =>
        core.step(
          event.kind === "request" ? { ...event, body: this.signed(event.body, config) } : event,
          snap,
        );
      return { name: core.name, memory: core, step };
    });
  }

  private signed(body: MergeIn, { origin, logPublicKey }: MergeConfig): MergeIn {
    if (!("checkpoint" in body)) return body;
    const note = parseNote(fromUtf8(body.checkpoint));
    if (signaturesOf(note, { name: origin, type: 1, publicKey: logPublicKey }).length > 0)
      return body;
    return { ...body, checkpoint: signCheckpoint(parseCheckpoint(note.body), this.logSeed) };
  }
}
