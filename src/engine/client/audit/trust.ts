/**
 * What `s3 verify` and `s3 audit` trust: a key of the log and its witnesses, never the cluster's word.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { type LogKey, verifyCheckpoint } from "../../log/format/log-key.ts";
import type { Vkey } from "../../log/format/note.ts";
import { type Policy, policyKey } from "../../log/format/policy.ts";
import { checkCosigners } from "../../log/format/verify.ts";
import { keyForNote } from "../claimed-origin.ts";

export type Trust = {
  keyFor(note: string): LogKey;
  /** Checks the log's signature, and those of the policy's quorum. */
  open(note: string): Checkpoint & { readonly cosigned: readonly string[] };
};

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
