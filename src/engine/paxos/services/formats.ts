/**
 * Format versions of the services' rows. Each service stores its format number in a row. A build
 * that finds a higher number cannot read what follows, so it stops without applying or serving it,
 * and leaves its data unchanged. Every build reads the lower formats that older builds wrote.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { Snapshot, WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { PaxosService } from "./services.ts";

/** Checks the formats recorded in the store. Throws STORE_FORMAT. */
export function checkFormats(services: readonly PaxosService[], snap: Snapshot): void {
  for (const { name, format } of services) {
    const why = newer(name, format, snap.get("replicated", formatKey(name)));
    if (why !== null) throw new EngineError("STORE_FORMAT", why);
  }
}

/**
 * Why a chosen version cannot be applied, or null. Hot path: most keys differ in length or in their
 * first bytes.
 */
export function whyFormatTooNew(services: readonly PaxosService[], ops: WriteBatch): string | null {
  for (const op of ops) {
    if (op.op !== "put" || op.value.length !== 1) continue;
    for (const { name, format } of services) {
      if (!equalBytes(op.key, formatKey(name))) continue;
      const why = newer(name, format, op.value);
      if (why !== null) return why;
    }
  }
  return null;
}

function newer(name: string, format: number, row: Uint8Array | undefined): string | null {
  const found = row?.[0] ?? 0;
  return found <= format
    ? null
    : `rows of the service ${name} have format ${found}, this build reads up to ${format}`;
}

const keys = new Map<string, Uint8Array>();
function formatKey(name: string): Uint8Array {
  return keys.getOrInsertComputed(name, () => replicatedKeys.serviceFormat(name));
}
