/**
 * `POST /log/promote` on the admin port (docs/http-api.md): makes this node the log's primary.
 */

import { fromHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type JsonBody, missingField, readJsonBody } from "../../http/json-body.ts";
import { type HttpAnswer, type HttpRequest, jsonAnswer, methodRefused } from "../../http/types.ts";

export const PROMOTE_PATH = "/log/promote";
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
  const asked = await readJsonBody(request, parse);
  if (promoter === null) throw new EngineError("NOT_READY", "the node's log is not open");
  return jsonAnswer(200, await promoter.promote(asked));
}

function parse(body: JsonBody): PromoteRequest {
  const epoch = body.count("epoch") ?? missingField("epoch");
  const backupquorum = body.count("backupquorum") ?? missingField("backupquorum");
  const hex = body.text("key");
  const key = hex === undefined ? null : fromHex(hex);
  if (hex !== undefined && key?.length !== KEY_BYTES)
    throw new EngineError("USAGE", `"key" must be ${2 * KEY_BYTES} hex digits`);
  return { epoch, backupquorum, key };
}
