/**
 * Asks a policy's witnesses how far the log has come. The request offers a checkpoint as its own
 * predecessor, so it moves no witness. The answer is not signed: it can only make an audit stale.
 */
import { lenientText } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { addCheckpointBody, sizeIn } from "../../log/format/witness.ts";
import { WitnessLinks } from "../../node/log/witness-links.ts";
import { type Patience, patiently, Refused } from "../patiently.ts";
import type { Evidence, Trust } from "./trust.ts";

const ANSWER_MS_MAX = 10_000;

export type WitnessReport = {
  readonly name: string;
  /** How many entries it says that it has cosigned. Null if it did not say. */
  readonly size: number | null;
  /** Whether it says that it has cosigned another history of the checkpoint's size. */
  readonly objects: boolean;
  readonly problem: string | null;
};

export type PostToWitness = WitnessLinks["post"];
type Asking = Patience & { readonly trust: Trust; readonly post?: PostToWitness };

export function askWitnesses(asking: Asking, { size, note }: Evidence): Promise<WitnessReport[]> {
  const links = new WitnessLinks(Math.min(asking.waitMs, ANSWER_MS_MAX));
  const { post = links.post.bind(links) } = asking;
  const body = addCheckpointBody(size, new Uint8Array(0), note);
  const ask = async (name: string, url: string): Promise<WitnessReport> => {
    const { status, body: said } = await post({ url, oldSize: size, size, body });
    const text = lenientText(said);
    const told = status === 409 ? sizeIn(text) : null;
    const objects = status === 422 || told === size;
    if (status === 200 || objects || told !== null)
      return { name, size: told ?? size, objects, problem: null };
    throw new Refused(
      { code: "UNAVAILABLE", message: status ? `HTTP ${status}` : text },
      { status },
    );
  };
  return Promise.all(
    asking.trust.witnesses.map(({ name, url }) =>
      patiently(asking, () => ask(name, url.replace(/\/$/, ""))).catch((error: unknown) => {
        if (!(error instanceof EngineError)) throw error;
        return { name, size: null, objects: false, problem: error.message };
      }),
    ),
  );
}

/** Null unless a witness knows more than this checkpoint. */
export function doubtFrom(reports: readonly WitnessReport[], size: number): EngineError | null {
  for (const { name, size: told, objects } of reports) {
    if (!objects && (told ?? 0) <= size) continue;
    const says = objects
      ? `another history of ${told} entries`
      : `${told} entries, and the checkpoint has ${size}`;
    return new EngineError("LOG_BEHIND", `the witness ${name} says that it has cosigned ${says}`);
  }
  return null;
}
