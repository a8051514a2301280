/**
 * The client's side of C2SP tlog-witness: the body of `add-checkpoint`, and what an answer means.
 * An answer is untrusted input.
 */
import { toBase64, utf8 } from "../../base/bytes.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import { findCosignature } from "./cosignature.ts";
import type { Vkey } from "./note.ts";

/** The size limit of a witness's response, which fits a dozen ML-DSA-44 cosignatures. */
export const WITNESS_ANSWER_BYTES_MAX = 64 * 1_024;
const QUOTED_COUNT_MAX = 160;

export function addCheckpointBody(oldSize: number, proof: Uint8Array, note: string): Uint8Array {
  let lines = `old ${oldSize}\n`;
  for (let at = 0; at < proof.length; at += HASH_BYTES)
    lines += `${toBase64(proof.subarray(at, at + HASH_BYTES))}\n`;
  return utf8(`${lines}\n${note}`);
}

export type WitnessAnswer = {
  /** The old tree size that the request named. `size` is the size of the checkpoint that it submitted. */
  readonly oldSize: number;
  readonly size: number;
  /** The HTTP status, or 0 without a response. `body` then holds the reason. For a redirect it holds the target. */
  readonly status: number;
  readonly body: Uint8Array;
};

export type WitnessVerdict =
  | { readonly kind: "cosigned"; readonly line: string }
  /** The witness last cosigned another size than `oldSize`. */
  | { readonly kind: "elsewhere"; readonly size: number }
  | { readonly kind: "failed"; readonly why: string };

/** Parses the witness's latest tree size from the body of a 409 response. */
export const parseConflictSize = (text: string): number | null =>
  /^\d{1,15}\n?$/.test(text) ? Number(text) : null;

/** Interprets a witness's response. `checkpoint` is the signed text of the checkpoint in the request. */
export function witnessVerdict(
  answer: WitnessAnswer,
  checkpoint: string,
  vkey: Vkey,
): WitnessVerdict {
  const { oldSize, status } = answer;
  const text = new TextDecoder().decode(answer.body);
  const line = status === 200 ? findCosignature(text, checkpoint, vkey) : null;
  if (line !== null) return { kind: "cosigned", line };
  const size = status === 409 ? parseConflictSize(text) : null;
  if (size !== null && size !== oldSize) return { kind: "elsewhere", size };
  // For two roots of one size, the specification asks for 422. Its earlier versions asked for 409.
  if (size !== null || status === 422)
    return { kind: "failed", why: `it has cosigned another history of size ${oldSize}` };
  return { kind: "failed", why: refusal(status, quoted(text)) };
}

function refusal(status: number, reply: string): string {
  if (status === 0) return reply;
  if (status === 200) return "its answer has no valid cosignature by the policy's key";
  if (status >= 300 && status < 400)
    return `HTTP ${status}: redirects are not followed${reply === "" ? "" : `; this one is to ${reply}`}`;
  const hint =
    status === 403 || status === 404 ? "check the URL, and that it knows this log's key: " : "";
  return `${hint}HTTP ${status} ${reply}`.trimEnd();
}

/** The start of the first line, in printable ASCII. */
const quoted = (text: string): string =>
  (text.slice(0, QUOTED_COUNT_MAX).split("\n", 1)[0] ?? "").trim().replace(/[^ -~]/g, "?");
