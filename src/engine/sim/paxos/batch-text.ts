/**
 * Says in a few words what a batch of Paxos changes, for the line of a message that carries it.
 */
import { utf8 } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import { unlessFailed } from "../../base/errors.ts";
import { escapeLine } from "../../base/text.ts";
import { decodeBatch } from "../../store/batch.ts";
import { keyOwner } from "../../store/keys.ts";

const CHANGES_SHOWN_MAX = 3;
const NAME_BYTES_MAX = 40;

/** The key prefixes of client-visible rows, with their labels. A name begins `nameAt` bytes after its prefix. */
const ROWS: readonly { prefix: string; put: string; del?: string; nameAt?: number }[] = [
  { prefix: "kv/key/", put: "put", del: "delete", nameAt: 0 },
  { prefix: "kv/lease/", put: "lease", del: "end of a lease" },
  { prefix: "table/o/", put: "put object", del: "delete object", nameAt: 8 },
  { prefix: "table/b/", put: "bucket", del: "delete bucket", nameAt: 0 },
  { prefix: "table/m/", put: "upload", del: "end of an upload" },
  { prefix: "table/p/", put: "part of an upload" },
  { prefix: "table/j/", put: "audit record" },
  { prefix: "volume/map/", put: "map of volume", del: "delete volume", nameAt: 0 },
  { prefix: "log/register/", put: "the log's register" },
  { prefix: "cluster/map", put: "members" },
];

function changeOf({ op, key }: Op): string[] {
  const row = ROWS.find(({ prefix }) => utf8(prefix).every((byte, at) => key[at] === byte));
  const what = op === "put" ? row?.put : row?.del;
  if (row === undefined || what === undefined) return [];
  if (row.nameAt === undefined) return [what];
  const name = key.subarray(row.prefix.length + row.nameAt);
  const text = new TextDecoder().decode(name.subarray(0, NAME_BYTES_MAX));
  return [`${what} ${escapeLine(text)}${name.length > NAME_BYTES_MAX ? "…" : ""}`];
}

/** Describes a batch, as in `put motd, delete k`. For pure bookkeeping it names only the service. */
export function batchText(bytes: Uint8Array): string {
  const ops = unlessFailed(() => decodeBatch(bytes).batch);
  if (ops === null) return `${bytes.length}B`;
  const changes = [...new Set(ops.flatMap(changeOf))];
  const more = changes.length - CHANGES_SHOWN_MAX;
  if (more > 0) return `${changes.slice(0, CHANGES_SHOWN_MAX).join(", ")} and ${more} more`;
  if (changes.length > 0) return changes.join(", ");
  if (ops.some(({ op, key }) => op === "delRange" && keyOwner("replicated", key).owner === "paxos"))
    return "trim";
  const owners = new Set(ops.map(({ key }) => keyOwner("replicated", key).owner));
  const services = [...owners].filter((owner) => owner !== "paxos").join(" and ");
  return services === "" ? "empty" : `bookkeeping of ${services.replace("table", "s3")}`;
}
