/**
 * Connections of `cairn volume attach` name their client and a generation, which rises with each move.
 * The owner closes the earlier ones, so that their writes cannot land after those that replace them.
 */

const CLIENTS_MAX = 1_024;
const TAG = /#([0-9a-f]{16})\.(\d{1,10})/;

/** What such a client sends in its handshake. */
export const tagOf = (client: string, generation: number): string => `#${client}.${generation}`;
export const isTag = (text: string): boolean => TAG.exec(text)?.[0] === text;

export class Generations {
  /** By client, in the order in which they last joined. */
  private readonly newest = new Map<string, number>();

  /** Returns whether the connection's ID has a tag. */
  note(id: string): boolean {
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
