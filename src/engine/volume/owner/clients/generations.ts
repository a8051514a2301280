/**
 * Connections of `cairn volume attach` name their client and a generation, which rises with each move.
 * The owner closes the earlier ones, so that their writes cannot land after those that replace them.
 */

const CLIENTS_MAX = 1_024;
const TAG = /#([0-9a-f]{16})\.(\d{1,10})/;

export const ID_DIGITS = 10;
export const PROCESS_DIGITS = 6;
export const IDENTITY_DIGITS = 16;
/** Follows the tag in a connection's ID, before the digest of the attachment's `--identity`. */
const IDENTITY_SIGN = "~";
const IDENTITY = /~([0-9a-f]{16})/;

/** The identity of a `cairn volume attach` client, in hex. `id` survives restarts; `run` is new in each process. */
export type Attachment = { readonly id: string; readonly run: string };

/** Formats the client ID and connection generation that `cairn volume attach` sends in its NBD handshake. */
export const clientTagOf = (client: string, generation: number | string): string =>
  `#${client}.${generation}`;
export const hasClientTag = (id: string): boolean => TAG.test(id);
export const isClientTag = (text: string): boolean => TAG.exec(text)?.[0] === text;

/** Builds an attach client's handshake tag. A leading zero in the generation signals that it has a lasting ID. */
export const attachmentTag = ({ id, run }: Attachment, generation: number): string =>
  clientTagOf(id + run, `0${generation}`);

/** Extracts the attach client's identity from a connection's ID. Returns null for other clients. */
export function attachmentOf(id: string): Attachment | null {
  const [, client = "", generation = ""] = TAG.exec(id) ?? [];
  if (!generation.startsWith("0")) return null;
  return { id: client.slice(0, ID_DIGITS), run: client.slice(ID_DIGITS) };
}

/** Adds the digest of an attachment's `--identity` to its tag. */
export const withIdentityDigest = (tag: string, digest: string): string =>
  tag + IDENTITY_SIGN + digest;
export const isIdentityDigest = (text: string): boolean =>
  IDENTITY.exec(IDENTITY_SIGN + text)?.[1] === text;

/** Extracts the digest of the attachment's `--identity` from a connection's ID, or returns null. */
export const identityDigestOf = (id: string): string | null => IDENTITY.exec(id)?.[1] ?? null;

/** Whether two connections come from different processes of the same `cairn volume attach` client. */
export function isOtherProcess(id: string, otherId: string): boolean {
  const [one, other] = [attachmentOf(id), attachmentOf(otherId)];
  return one?.id === other?.id && one?.run !== other?.run;
}

export class Generations {
  /** The newest generation of each client, in the order in which the clients last joined. */
  private readonly newest = new Map<string, number>();

  /** Records the generation in a connection's ID. Returns false if the ID has no tag. */
  record(id: string): boolean {
    const [, client, generation] = TAG.exec(id) ?? [];
    if (client === undefined) return false;
    const newest = Math.max(Number(generation), this.newest.get(client) ?? 0);
    this.newest.delete(client);
    this.newest.set(client, newest);
    const [oldest = ""] = this.newest.keys();
    if (this.newest.size > CLIENTS_MAX) this.newest.delete(oldest);
    return true;
  }

  isReplaced(id: string): boolean {
    const [, client = "", generation] = TAG.exec(id) ?? [];
    return Number(generation) < (this.newest.get(client) ?? 0);
  }
}
