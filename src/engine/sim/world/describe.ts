/**
 * Formats a message as one line for traces and listings: `kind name=value …`. Hashes are shortened,
 * other byte strings are shown by length, and the log ID is omitted, so a scenario's text survives
 * changes to a field's bytes.
 */
import { toHex } from "../../base/bytes.ts";

/** Fields that are the same in every message of a world. */
const OMITTED = new Set(["kind", "log"]);
const ITEMS_SHOWN_MAX = 4;

export function describeBody(body: unknown): string {
  if (typeof body !== "object" || body === null) return String(body);
  const kind = "kind" in body ? String(body.kind) : "step" in body ? String(body.step) : "";
  const fields = Object.entries(body).filter(
    ([name]) => !OMITTED.has(name) && !(kind === body[name as never]),
  );
  return [kind, ...fields.map(([name, value]) => `${name}=${describeField(name, value)}`)]
    .filter((word) => word !== "")
    .join(" ");
}

/** A hold's ID is shown as its marks show it. Of other bytes, only the length or a hash's start is shown. */
const describeField = (name: string, value: unknown): string =>
  name === "hold" && value instanceof Uint8Array
    ? toHex(value.subarray(0, 2))
    : describeValue(value);

function describeValue(value: unknown): string {
  if (value === null || value === undefined) return "-";
  if (value instanceof Uint8Array)
    return value.length === 32 ? toHex(value.subarray(0, 4)) : `${value.length}B`;
  if (Array.isArray(value))
    return value.length > ITEMS_SHOWN_MAX
      ? `[${value.length} items]`
      : `[${value.map(describeValue).join(" ")}]`;
  if (typeof value === "object") return `{${describeBody(value)}}`;
  if (typeof value === "string") return /^[^\s"=]+$/.test(value) ? value : JSON.stringify(value);
  return String(value);
}
