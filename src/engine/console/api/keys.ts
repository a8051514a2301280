/**
 * Lists access keys, and creates one so that a lost answer leaves neither a stray key nor a second one.
 */
import { type ReceivedKey, withStates } from "../../admin/key-state.ts";
import { KEY_RANDOM_BYTES, makeCredentials, type S3Credentials } from "../../s3/policy/keys.ts";
import { RequestFailure } from "./send.ts";
import { callAdmin, nowMs, requireSession } from "./session.ts";

/** A revocation is repeated for long enough that a node can restart. */
const REVOKE_ATTEMPTS = 60;
const RETRY_MS = 2_000;

export type Key = ReceivedKey & { readonly digest: string; readonly state: string };
type Description = { readonly name: string; readonly grants: readonly string[] };

const isPassing = (error: unknown): boolean => error instanceof RequestFailure && error.isPassing;

/** A service account's name counts only below its parent. */
const holdsName = ({ state, identity }: Key): boolean => state !== "expired" && !identity?.parent;

export const listKeys = async (): Promise<Key[]> =>
  withStates((await callAdmin<{ keys: Key[] }>("keys?digests")).keys, nowMs()).filter(
    (key) => !key.isRevoked,
  );

/** The key of one dialog. The browser chooses its ID and its secret, so every attempt is about the same key. */
export class NewKey {
  private readonly credentials = makeCredentials(
    crypto.getRandomValues(new Uint8Array(KEY_RANDOM_BYTES)),
  );
  private readonly token = requireSession().token;
  private readonly abandoned = new AbortController();
  private sent: Promise<unknown> | null = null;

  /** Creates the key, or gives it this description if an earlier attempt has arrived. */
  async save(description: Description): Promise<S3Credentials> {
    const { accessKey } = this.credentials;
    const attempt = async (): Promise<unknown> => {
      const keys = await listKeys();
      this.abandoned.signal.throwIfAborted();
      if (keys.some((key) => key.accessKey === accessKey))
        return callAdmin("update-key", { ...description, accessKey });
      if (keys.some((key) => key.name === description.name && holdsName(key)))
        throw new Error(`A key named ${description.name} exists already. Choose another name.`);
      this.sent = callAdmin("add-key", { ...description, ...this.credentials });
      return this.sent;
    };
    await attempt().catch((error) => (isPassing(error) ? attempt() : Promise.reject(error)));
    this.abandoned.signal.throwIfAborted();
    this.sent = null;
    return this.credentials;
  }

  /** Revokes the key if it may exist, and `save` has not handed its secret out. */
  async abandon(): Promise<void> {
    this.abandoned.abort();
    if (this.sent === null) return;
    await this.sent.catch(() => {});
    const body = { accessKey: this.credentials.accessKey };
    for (let count = 0; count < REVOKE_ATTEMPTS; count++) {
      if (!(await callAdmin("revoke", body, this.token).then(() => false, isPassing))) return;
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}
