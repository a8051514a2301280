/**
 * The log in a rehearsal, as two services: one gives receipts, and the other signs and publishes.
 */
import { equalBytes, joinBytes, utf8 } from "../../base/bytes.ts";
import { unlessDamaged } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { encodeBundle } from "../../log/format/entry.ts";
import { leafHashes } from "../../log/format/merkle.ts";
import { LogReader } from "../../log/format/reader.ts";
import type { TreeHead } from "../../log/merge/config.ts";
import { findEntries, publishedCount } from "../../log/merge/find.ts";
import { readEdge } from "../../log/merge/records.ts";
import { logKeys } from "../../store/keys.ts";
import { receiptOf } from "../log/adds.ts";
import type { ScriptedLog } from "../log/scripted.ts";
import type { PollWrite, ProbeFindings, ServiceProbe } from "./client.ts";

const HASH_BYTES = 32;

const hexesOf = (hashes: Uint8Array): string[] =>
  Array.from({ length: hashes.length / HASH_BYTES }, (_, at) =>
    hashes.subarray(at * HASH_BYTES, (at + 1) * HASH_BYTES).toHex(),
  );

/** The hashes of the entries that wait in the node's storage role. */
function pendingAt(log: ScriptedLog, id: NodeId): string[] {
  const { log: name } = log.config(id);
  const rows = [logKeys.pending, logKeys.spare].flatMap((keyOf) => {
    const range = log.snapOf(id).range("log", keyOf(name, 0), keyOf(name, Number.MAX_SAFE_INTEGER));
    return unlessDamaged(() => [...range]) ?? [];
  });
  return rows.flatMap(([, bundle]) => hexesOf(leafHashes(bundle)));
}

/** The index of each of these leaf hashes in a node's order, or null. */
export const indexesAt = (
  log: ScriptedLog,
  id: NodeId,
  hashes: Uint8Array,
): readonly (number | null)[] =>
  unlessDamaged(() => findEntries(log.snapOf(id), log.config(id), hashes).indexes) ?? [];

/** Returns a function that counts the leaf hashes whose entries no node has now, pending or in its order. */
export function missingCounter(log: ScriptedLog): (hashes: Uint8Array) => number {
  const pending = new Set(log.nodeIds.flatMap((id) => pendingAt(log, id)));
  return (hashes) => {
    const orders = log.nodeIds.map((id) => indexesAt(log, id, hashes));
    return hexesOf(hashes).filter(
      (hash, at) => !pending.has(hash) && !orders.some((order) => typeof order[at] === "number"),
    ).length;
  };
}

export class ReceiptProbe implements ServiceProbe {
  readonly service: string = "log receipts";
  protected readonly log: ScriptedLog;
  private readonly acknowledged: Uint8Array[] = [];

  constructor(log: ScriptedLog) {
    this.log = log;
  }

  nodes(): readonly NodeId[] {
    return this.log.shape.storages;
  }

  write(via: NodeId): PollWrite {
    return this.add(via).attempt;
  }

  check(): ProbeFindings {
    const { log, service, acknowledged } = this;
    const count = missingCounter(log)(joinBytes(acknowledged));
    const why = "no node has their entries";
    return { losses: [{ service, noun: "receipt", count, why }], unchecked: [] };
  }

  protected add(via: NodeId): { hash: Uint8Array; attempt: PollWrite } {
    const { world, service } = this.log;
    const bundle = encodeBundle([utf8(`${this.service} at ${world.nowMs}`)]);
    const hash = leafHashes(bundle);
    this.log.probeHashes.push(hash);
    const call = world.request(via, { kind: "add", bundle }, service);
    const attempt: PollWrite = () => {
      if (call.state === "waiting") return "waiting";
      if (receiptOf(call) === null) return "failed";
      if (!this.acknowledged.includes(hash)) this.acknowledged.push(hash);
      return "acknowledged";
    };
    return { hash, attempt };
  }
}

/** A probe whose write completes when a running frontend serves a checkpoint with the entry. */
export class SigningProbe extends ReceiptProbe {
  override readonly service = "log signing";
  /** The largest head that was ever signed. */
  private signed: TreeHead | null = null;

  override write(via: NodeId): PollWrite {
    const { log } = this;
    const { hash, attempt } = this.add(via);
    const isServedAt = (id: NodeId): boolean =>
      log.world.running(id, log.service) !== null &&
      unlessDamaged(() => publishedCount(log.snapOf(id), log.config(id), hash).count) === 1;
    return () => {
      const state = attempt();
      return state === "acknowledged" && !log.shape.frontends.some(isServedAt) ? "waiting" : state;
    };
  }

  watchHead(): void {
    const head = this.log.register()?.head ?? null;
    if (head !== null && head.size > (this.signed?.size ?? 0)) this.signed = head;
  }

  override check(): ProbeFindings {
    const { log, service, signed } = this;
    const { losses, unchecked } = super.check();
    if (signed === null) return { losses, unchecked };
    const holds = (id: NodeId): boolean => {
      const snap = log.snapOf(id);
      const config = log.config(id);
      return (
        readEdge(snap, config.log).size >= signed.size &&
        equalBytes(new LogReader(snap, config.log).rootAt(signed.size), signed.root)
      );
    };
    const count = log.nodeIds.some((id) => unlessDamaged(() => holds(id)) === true) ? 0 : 1;
    const why = "no node has the whole tree of the newest one";
    return { losses: [...losses, { service, noun: "signed checkpoint", count, why }], unchecked };
  }
}
