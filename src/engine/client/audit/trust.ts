/**
 * What `s3 verify` and `s3 audit` trust: a key of the log and its witnesses, never the cluster's word.
 */

import type { Context } from "../../../cmd/cli/spec.ts";
import { keyForNote, logKey, readPolicy } from "../../../cmd/log/verify-input.ts";
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { type LogKey, verifyCheckpoint } from "../../log/format/log-key.ts";
import type { Vkey } from "../../log/format/note.ts";
import { type Policy, policyKey } from "../../log/format/policy.ts";
import { checkCosigners } from "../../log/format/verify.ts";

export const trustOptions = [
  { name: "vkey", form: "string", value: "VKEY", means: "the log's verifier key" },
  {
    name: "policy",
    form: "string",
    value: "FILE",
    means: "a tlog-policy file: the log's key, and the witnesses that must have cosigned",
  },
] as const;

export type Trust = {
  keyFor(note: string): LogKey;
  /** Checks the log's signature, and those of the policy's quorum. */
  open(note: string): Checkpoint & { readonly cosigned: readonly string[] };
};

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

export function trustIn(given: Vkey | null, policy?: Policy): Trust {
  const keyFor = (note: string): LogKey => {
    const key = given === null ? policy && policyKey(note, policy) : keyForNote(given, note);
    if (key) return key;
    throw new EngineError("LOG_SIGNATURE", "no log of the policy has signed the checkpoint");
  };
  return {
    keyFor,
    open(note) {
      const vkey = keyFor(note);
      const checkpoint = verifyCheckpoint(utf8(note), vkey);
      const cosigned = checkCosigners(note, policy === undefined ? { vkey } : { vkey, policy });
      return { ...checkpoint, cosigned: cosigned.map(({ name }) => name) };
    },
  };
}
