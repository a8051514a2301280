/**
 * The options with which `s3 verify` and `s3 audit` are told what to trust.
 */

import { EngineError } from "../../../engine/base/errors.ts";
import { type Trust, trustIn } from "../../../engine/client/audit/trust.ts";
import type { Context } from "../../cli/spec.ts";
import { logKey, readPolicy } from "../../log/verify-input.ts";

export const trustOptions = [
  { name: "vkey", form: "string", value: "VKEY", means: "the log's verifier key" },
  {
    name: "policy",
    form: "string",
    value: "FILE",
    means: "a tlog-policy file: the log's key, and the witnesses that must have cosigned",
  },
] as const;

type Asked = Pick<Context, "note"> & {
  readonly options: { readonly vkey: string | undefined; readonly policy: string | undefined };
};

export async function trustOf({ options, note: tell }: Asked): Promise<Trust> {
  const given = options.vkey === undefined ? null : logKey(options.vkey);
  const policy = await readPolicy(options.policy, tell);
  if (given === null && policy === undefined)
    throw new EngineError("USAGE", "pass the log's key with --vkey, or a --policy that lists it");
  return trustIn(given, policy);
}
