/**
 * The temporary keys that a tab has left behind, and that the node must still revoke. Their notes are in
 * local storage, which outlasts a closed tab and a node that is down. A note cannot sign a request.
 */
import { SharedState } from "../parts/state.ts";
import { askSignIn, RequestFailure } from "./send.ts";
import type { SigningKeys } from "./sign.ts";

/** Several clusters may share an origin behind one proxy. */
const PREFIX = `cairn-sign-out ${new URL(".", location.href).pathname} `;
const RETRY_MS = 3_000;

export type RevocableKeys = SigningKeys & { readonly signOutProof?: string };

/** Whether the node has failed to revoke a key, which is then tried again. */
export const isRevocationDue = new SharedState(false);

export function leaveKey({ accessKey, sessionToken, signOutProof }: RevocableKeys): void {
  if (signOutProof === undefined) return;
  const note = { AccessKey: accessKey, Token: sessionToken, Proof: signOutProof };
  localStorage.setItem(PREFIX + accessKey, JSON.stringify(note));
}

/** Takes back the key of a tab that was only reloaded. */
export const reclaimKey = ({ accessKey }: SigningKeys): void =>
  localStorage.removeItem(PREFIX + accessKey);

export async function revokeLeftKeys(
  names = Object.keys(localStorage).filter((name) => name.startsWith(PREFIX)),
): Promise<void> {
  for (const name of names) {
    const note = localStorage.getItem(name);
    if (note === null) continue;
    // Only a key that this cluster does not know is refused for good.
    const isDone = await askSignIn("SignOut", JSON.parse(note)).then(
      () => true,
      (error) => error instanceof RequestFailure && error.code === "InvalidToken",
    );
    if (isDone) localStorage.removeItem(name);
  }
  const due = names.filter((name) => name in localStorage);
  isRevocationDue.set(due.length > 0);
  if (due.length > 0) setTimeout(() => revokeLeftKeys(due), RETRY_MS);
}
