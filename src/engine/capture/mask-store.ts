/**
 * Masks the rows of Paxos and its services for a capture (docs/design/capture.md). A row passes only
 * if its kind is listed here or in `mask-s3.ts`. A row and the operation that wrote it are masked
 * alike, so replaying masked versions gives the masked store.
 */
import { concatBytes, u64be } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { EngineError, unlessDamaged } from "../base/errors.ts";
import {
  decodeEventGroup,
  eventGroupRow,
  eventPartRow,
  eventRow,
  headRow,
  inlineHeadRow,
  kvStateOf,
  leaseRow,
  NO_BYTES,
  putState,
  type RevisionEvent,
  rowKeys,
} from "../kv/schema.ts";
import { keySpan } from "../kv/spans.ts";
import { isRollingBack } from "../kv/staged.ts";
import { putAccepted, readAccepted } from "../paxos/records.ts";
import { changedKeysOf } from "../paxos/services/services.ts";
import { decodeBatch, encodeBatch } from "../store/batch.ts";
import { batchHash } from "../store/versions.ts";
import { mapRow } from "../volume/stored-map.ts";
import { maskingRewriter, rehashedRegister } from "./log-rows.ts";
import { keepUnmasked, MASKED_VALUE_BYTES, type Mask, type RowMaskRule } from "./mask.ts";
import { maskedS3Row } from "./mask-s3.ts";

/** Whether the same store or batch has a row. */
type Has = (key: Uint8Array) => boolean;

export const VERSION_KEY = /^paxos\/\0.{7}$/s;
export const ACCEPTED_KEY = /^paxos\/accepted\/.{8}$/s;
const TRIMMED_KEY = /^(paxos|(cluster|kv|log|table|volume)\/hist)\/\0.{7}$/s;
/** These rows hold only numbers, public keys, addresses, and the names of nodes, zones, volumes and snapshots. */
const PLAIN_KEYS = {
  replicated: new RegExp(
    `^(${[
      "paxos/(first|last|proposer|passed-over)",
      "(cluster|kv|log|table|volume)/(first|last|format)",
      "(cluster|log|table|volume)/hist/.{8}",
      "cluster/(map|finalized|reserved|authority|(keys|address|invited|boot)/.+)",
      "log/kind",
      "volume/(deleted|retired)/.*",
      "kv/gone/.{8}",
    ].join("|")})$`,
    "s",
  ),
  // A sync's cursor is left out because it names a key, so the sync starts over.
  local: /^(node\/(birth|life)|sync\/(synchronizing|floor))$/,
  accepts: /^paxos\/(vote|applied|regressed|peer\/.{8})$/s,
} as const;
export type StoreDb = keyof typeof PLAIN_KEYS;
const HISTORY_HEADER_BYTES = 9;

/** Converts a key to a string with one character for each byte. */
export const latin1Key = (key: Uint8Array): string => String.fromCharCode(...key);

/** Masks a row, or returns null if it is left out. */
export function maskedRow(
  mask: Mask,
  db: StoreDb,
  { key, value }: { readonly key: Uint8Array; readonly value: Uint8Array },
  has: Has,
): { readonly key: Uint8Array; readonly value: Uint8Array } | null {
  const row = ruleFor(mask, db, key, has);
  const masked = row === null ? null : maskedValue(row, value);
  return row === null || masked === null ? null : { key: row.key, value: masked };
}

function maskedValue(row: RowMaskRule, value: Uint8Array): Uint8Array | null {
  try {
    return row.value?.(value) ?? null;
  } catch (error) {
    // A row that cannot be decoded is left out, like one of an unknown kind.
    if (error instanceof EngineError) return null;
    throw error;
  }
}

function ruleFor(mask: Mask, db: StoreDb, key: Uint8Array, has: Has): RowMaskRule | null {
  const chars = latin1Key(key);
  if (PLAIN_KEYS[db].test(chars)) return { key, value: keepUnmasked };
  if (db === "accepts" && ACCEPTED_KEY.test(chars))
    return {
      key,
      value: (value) => mapAcceptedBatch(key, value, (batch) => maskedBatch(mask, batch)),
    };
  if (db !== "replicated") return null;
  if (VERSION_KEY.test(chars)) return { key, value: (value) => maskedBatch(mask, value) };
  if (chars.startsWith("log/register/"))
    return { key, value: (value) => rehashedRegister(key, value, maskingRewriter(mask)) };
  if (chars.startsWith("volume/map/"))
    return { key, value: (value) => maskedVolumeMap(mask, value) };
  if (chars.startsWith("table/")) return maskedS3Row(mask, key);
  return maskedKvRow(mask, key, /^kv\/(\w+\/|state$)/.exec(chars)?.[0] ?? "", has);
}

/** Masks the names in a volume's claim. The rest of its map is kept. */
function maskedVolumeMap(mask: Mask, value: Uint8Array): Uint8Array {
  const { map } = mapRow.decode(value);
  if (map.claim === undefined) return value;
  const { name, origin, assignment, former } = map.claim;
  const claim = {
    ...map.claim,
    name: name && mask.text(name),
    origin: origin && mask.text(origin),
    assignment: assignment && {
      attachment: mask.text(assignment.attachment),
      machine: mask.text(assignment.machine),
    },
    former: former.map((digest) => mask.text(digest)),
  };
  return mapRow.encode({ map: { ...map, claim } });
}

/** Rewrites the row of an accepted Paxos proposal, passing its batch through `change`. */
export function mapAcceptedBatch(
  key: Uint8Array,
  value: Uint8Array,
  change: (batch: Uint8Array) => Uint8Array,
): Uint8Array {
  const accepted = readAccepted(key, value);
  return putValueOf(putAccepted({ ...accepted, batch: change(accepted.batch) }));
}

export const putValueOf = (op: Op): Uint8Array => (op.op === "put" ? op.value : NO_BYTES);

/** Masks a Paxos batch, and prefixes the keyed hash of its real hash, so that the reader can relink the hash chain. */
function maskedBatch(mask: Mask, encoded: Uint8Array): Uint8Array {
  const { batch, prev } = decodeBatch(encoded);
  const written = new Set(batch.flatMap(({ op, key }) => (op === "put" ? key.toHex() : [])));
  const has: Has = (key) => written.has(key.toHex());
  const ops = batch.flatMap((op): Op[] => {
    if (op.op === "delRange")
      return [op.key, op.end].every((key) => TRIMMED_KEY.test(latin1Key(key))) ? [op] : [];
    const row = ruleFor(mask, "replicated", op.key, has);
    if (row === null) return [];
    const value = op.op === "put" ? maskedValue(row, op.value) : null;
    return [
      value === null ? { op: "del", key: row.key } : { ...op, op: "put", key: row.key, value },
    ];
  });
  return concatBytes(mask.hash(batchHash(encoded)), encodeBatch(ops, prev && mask.hash(prev)));
}

function maskedKvRow(mask: Mask, key: Uint8Array, prefix: string, has: Has): RowMaskRule | null {
  const hasNumber = ["kv/value/", "kv/old/", "kv/leased/"].includes(prefix);
  const nameAt = prefix.length + (hasNumber ? 8 : 0);
  const name = key.slice(nameAt);
  const named = (value: (value: Uint8Array) => Uint8Array): RowMaskRule => ({
    key: concatBytes(key.slice(0, nameAt), mask.name(name)),
    value,
  });
  switch (prefix) {
    case "kv/key/":
      return named((value) => {
        const inline = unlessDamaged(() => inlineHeadRow.decode(value));
        if (inline !== undefined)
          return inlineHeadRow.encode({ ...inline, value: mask.value(name, inline.value) });
        // The row is a key's header only if its value row exists. A plain value of the older format may
        // parse as one.
        const head = unlessDamaged(() => headRow.decode(value));
        return head !== undefined && has(concatBytes(rowKeys.values, u64be(head.modRevision), name))
          ? headRow.encode({ ...head, valueBytes: MASKED_VALUE_BYTES })
          : mask.value(name, value);
      });
    case "kv/value/":
    case "kv/old/":
      return named((value) => mask.value(name, value));
    case "kv/meta/":
    case "kv/leased/":
      return named(keepUnmasked);
    case "kv/rev/":
      return { key, value: (value) => maskedEvents(mask, value) };
    case "kv/hist/":
      return { key, value: (value) => maskedHistory(mask, value) };
    case "kv/state":
      return { key, value: (value) => maskedState(mask, value) };
    case "kv/lease/":
      return {
        key,
        value(value) {
          const lease = leaseRow.decode(value);
          return leaseRow.encode({ ...lease, owner: mask.text(lease.owner) });
        },
      };
    default:
      return null;
  }
}

function maskedEvents(mask: Mask, value: Uint8Array): Uint8Array {
  const { bytes, isLast, ...group } = decodeEventGroup(value);
  const events = group.events.map(
    (event): RevisionEvent => event.map((change) => ({ ...change, key: mask.name(change.key) })),
  );
  const [changes = []] = events;
  if (isLast !== undefined) return eventPartRow.encode({ bytes, changes, isLast });
  return value[0] === 1
    ? eventRow.encode({ bytes, changes })
    : eventGroupRow.encode({ bytes, events });
}

function maskedHistory(mask: Mask, value: Uint8Array): Uint8Array {
  let at = HISTORY_HEADER_BYTES;
  const parts = changedKeysOf(value).map((name) => {
    const masked = mask.name(name);
    const isDeleted = value[at] as number;
    at += 3 + name.length;
    return concatBytes(Uint8Array.of(isDeleted, 0, masked.length), masked);
  });
  return concatBytes(value.slice(0, HISTORY_HEADER_BYTES), ...parts);
}

/**
 * Masks the KV state row. Masked keys sort differently, so a pending range delete keeps only each span's
 * first key, and a restore is left out with its staged rows.
 */
function maskedState(mask: Mask, value: Uint8Array): Uint8Array | null {
  const state = kvStateOf({ get: () => ({ value, version: 0 }) });
  if (state === null) return null;
  const deleting = isRollingBack(state) ? null : state.removal;
  const removal = deleting && {
    ...deleting,
    spans: deleting.spans.map(({ key }) => keySpan(mask.name(key))),
    from: NO_BYTES,
  };
  return putValueOf(putState({ ...state, removal, restore: null }));
}
