/**
 * The background work of audited buckets on one node. Only the leader does any.
 */
import type { Future } from "../../host/task.ts";
import { prefixes } from "../metadata/schema.ts";
import type { S3Node } from "../service/node.ts";
import { recordOldVersions, type VersionHasher } from "./adopt.ts";
import type { LogClient } from "./log-client.ts";
import { type AuditKeySource, AuditRelay } from "./relay.ts";

const RELAY_MS = 100;
const IDLE_MS = 1_000;

/** Starts the background tasks. Their futures end only if a bug throws. */
export function startAuditWork(
  table: S3Node,
  log: LogClient,
  seedOf: AuditKeySource,
  hash: VersionHasher,
): Future<void>[] {
  const { deps } = table;
  const relay = new AuditRelay(deps, log, seedOf);
  const retryAtMs = new Map<string, number>();
  let isNeeded = false;
  function* turn(): ReturnType<AuditRelay["turn"]> {
    isNeeded =
      deps.leader() === deps.self && deps.read((rows) => rows.first(prefixes.audit) !== null);
    yield* relay.turn();
  }
  return [
    table.every("audit-relay", () => (isNeeded ? RELAY_MS : IDLE_MS), turn),
    table.every("audit-adopt", IDLE_MS, () => recordOldVersions(deps, hash, retryAtMs)),
  ];
}
