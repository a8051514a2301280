/**
 * Who was last seen to be allowed what, and which openings the life's lines have named. A cell that was
 * refused may be allowed only after a line that names it. A cell that is seen for the first time may be
 * allowed only if some line has ever opened its place to its holder.
 */
import type { Key } from "./requests.ts";

/** The holder of what is public. Every credential has its rights too. */
export const ANYONE = "anyone";

export type Action = "read" | "list" | "write" | "delete";
const LETTERS: Readonly<Record<Action, string>> = { read: "r", list: "l", write: "w", delete: "d" };

export type Credential = {
  /** A principal has a further credential for each secret that it ever had. */
  readonly name: string;
  readonly principal: string;
  /** An S3 key, a token of the admin port, or null for a stranger. */
  readonly secret: Key | string | null;
  /** The same as a word of the script. */
  readonly word: string;
};

export type Cell = {
  readonly credential: Credential;
  readonly action: Action;
  /** `BUCKET/FOLDER/`, `BUCKET/KEY` or `kv:KEY`. Those of the second site begin with `west:`. */
  readonly place: string;
  /** The data that a read gets. */
  readonly content: string;
};

/** A part of the table. A field that is left out matches all. */
export type Cells = {
  /** A principal, a group, a policy or `ANYONE`: all credentials that have rights through it. */
  readonly holder?: string;
  readonly credential?: string;
  readonly prefix?: string;
  /** Letters, as in a grant. */
  readonly rights?: string;
};

export type Seen = Map<string, { readonly cell: Cell; readonly isAllowed: boolean }>;

const idOf = ({ credential, action, place, content }: Cell): string =>
  `${credential.name} ${action} ${place} ${content}`;

export class AccessTable {
  readonly credentials: Credential[] = [
    { name: "a stranger", principal: ANYONE, secret: null, word: "''" },
  ];
  seen: Seen = new Map();
  /** `PLACE CONTENT` of each object whose line has named an ACL, and whether that was a public one. */
  readonly acls = new Map<string, boolean>();
  private readonly grants: (Cells & { readonly isByAcl: boolean })[] = [];
  private readonly links = new Map<string, Set<string>>();
  private readonly ended: () => ReadonlySet<string>;

  constructor(ended: () => ReadonlySet<string>) {
    this.ended = ended;
  }

  /** A line gives rights. Those by a bucket's ACL do not cover its private objects. */
  grant(cells: Cells, isByAcl = false): void {
    this.grants.push({ ...cells, isByAcl });
    this.open(cells);
  }

  /** A line gives one holder the rights of another, such as its group, policy or parent. */
  link(holder: string, giver: string): void {
    this.links.set(holder, (this.links.get(holder) ?? new Set<string>()).add(giver));
    this.open({ holder });
  }

  /** A line lets rights that were given before count again, as when it enables a user or removes a Deny. */
  open(cells: Cells): void {
    for (const [id, { cell }] of this.seen)
      if (this.covers(cells, cell) && this.wasNamed(cell))
        this.seen.set(id, { cell, isAllowed: true });
  }

  /** A line promises that these are refused from now on. */
  close(cells: Cells): void {
    for (const [id, { cell }] of this.seen)
      if (this.covers(cells, cell)) this.seen.set(id, { cell, isAllowed: false });
  }

  mayBeAllowed(cell: Cell): boolean {
    return this.seen.get(idOf(cell))?.isAllowed ?? this.wasNamed(cell);
  }

  record(cell: Cell, isAllowed: boolean): void {
    this.seen.set(idOf(cell), { cell, isAllowed });
  }

  private wasNamed(cell: Cell): boolean {
    if (this.ended().has(cell.credential.name)) return false;
    const hasPublicAcl = this.acls.get(`${cell.place.replace(/^west:/, "")} ${cell.content}`);
    if (hasPublicAcl === true && !cell.place.startsWith("west:")) return true;
    return this.grants.some(
      (grant) => this.covers(grant, cell) && !(grant.isByAcl && hasPublicAcl === false),
    );
  }

  private covers({ holder, credential, prefix = "", rights = "rlwd" }: Cells, cell: Cell): boolean {
    return (
      cell.place.startsWith(prefix) &&
      rights.includes(LETTERS[cell.action]) &&
      (credential === undefined || credential === cell.credential.name) &&
      (holder === undefined || this.giversOf(cell.credential.principal).has(holder))
    );
  }

  private giversOf(principal: string): Set<string> {
    const givers = new Set([principal, ANYONE]);
    for (const holder of givers)
      for (const giver of this.links.get(holder) ?? []) givers.add(giver);
    return givers;
  }
}
