/**
 * Connections of `cairn volume attach` name their client and a generation, which rises with each move.
 * The owner closes the earlier ones, so that their writes cannot land after those that replace them.
 */

const CLIENTS_MAX = 1_024;
const TAG = /#([0-9a-f]{16})\.(\d{1,10})/;

export const ID_DIGITS = 10;
export const RUN_DIGITS = 6;

/** An attach client, in hexadecimal. `id` outlasts a restart, and each process draws its own `run`. */
export type Attachment = { readonly id: string; readonly run: string };

/** The tag that an attach client of 0.5.0 sends in its handshake. */
export const tagOf = (client: string, generation: number | string): string =>
  `#${client}.${generation}`;
export const isTag = (text: string): boolean => TAG.exec(text)?.[0] === text;

/** Builds a tag. A zero before the generation signals that the client part begins with an ID. 0.5.0 passes it on. */
export const attachmentTag = ({ id, run }: Attachment, generation: number): string =>
  tagOf(id + run, `0${generation}`);

/** Parses the `attachmentTag` in a connection's ID. Returns null if there is none. */
export function attachmentOf(id: string): Attachment | null {
  const [, client = "", generation = ""] = TAG.exec(id) ?? [];
  if (!generation.startsWith("0")) return null;
  return { id: client.slice(0, ID_DIGITS), run: client.slice(ID_DIGITS) };
}

/** Whether two connections come from different processes with one ID. */
export function isOtherRun(id: string, otherId: string): boolean {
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
