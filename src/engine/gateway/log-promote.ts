/**
 * `POST /log/promote` on the admin port (docs/http-api.md): makes this node the log's primary.
 */
import { fromHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type HttpAnswer, type HttpRequest, jsonAnswer, methodRefused } from "./http-types.ts";

export const PROMOTE_PATH = "/log/promote";
const BODY_BYTES_MAX = 1_024;
const KEY_BYTES = 32;

export type PromoteRequest = {
  /** The epoch that is to end. */
  readonly epoch: number;
  readonly backupquorum: number;
  /** The seed of the log's key, unless the node has it. */
  readonly key: Uint8Array | null;
};

export type Promoted = {
  readonly primary: string;
  readonly epoch: number;
  readonly backupquorum: number;
  /** The size that was signed when the epoch began. */
  readonly size: number;
};

export type Promoter = { promote(request: PromoteRequest): Promise<Promoted> };

export async function answerPromote(
  request: HttpRequest,
  promoter: Promoter | null,
): Promise<HttpAnswer> {
  if (request.method !== "POST") return methodRefused(request.method, "POST");
  const asked = parse(await request.body(BODY_BYTES_MAX, "HTTP_BODY_TOO_LARGE"));
  if (promoter === null) throw new EngineError("NOT_READY", "the node's log is not open");
  return jsonAnswer(200, await promoter.promote(asked));
}

const isCount = (value: unknown): value is number =>
  Number.isSafeInteger(value) && Number(value) >= 0;

function parse(body: Uint8Array): PromoteRequest {
  let fields: Readonly<Record<string, unknown>> = {};
  try {
    fields = JSON.parse(new TextDecoder().decode(body)) ?? {};
  } catch {}
  const { epoch, backupquorum, key = null } = fields;
  const seed = typeof key === "string" ? fromHex(key) : null;
  if (isCount(epoch) && isCount(backupquorum) && (key === null || seed?.length === KEY_BYTES))
    return { epoch, backupquorum, key: seed };
  throw new EngineError(
    "USAGE",
    "expected a JSON object with the numbers epoch and backupquorum, and optionally key, 64 hex digits",
  );
}
