/**
 * The question and the answer of `POST /?cairn-access`, and its words, which `cairn s3 access` and the
 * console share (docs/reference/s3-access-report.md).
 */

export const ACCESS_RESOURCE = "cairn-access";
export const OPERATIONS = ["read", "list", "write", "delete", "readVersions"] as const;
export type Operation = (typeof OPERATIONS)[number];

/** A change that is judged and not saved. A field that is absent stays as it is. */
export type AccessDraft =
  | { readonly kind: "bucket"; readonly policy?: string | null; readonly closesAcls?: boolean }
  | { readonly kind: "policy"; readonly name: string; readonly text: string | null }
  | { readonly kind: "key"; readonly name: string; readonly grants: readonly string[] }
  | {
      readonly kind: "user" | "group";
      readonly name: string;
      readonly policies?: readonly string[];
      /** A user's groups, or a group's members. */
      readonly links?: readonly string[];
      readonly isDisabled?: boolean;
      readonly isDeleted?: boolean;
    };

export type AccessQuestion = {
  /** Absent for every bucket. */
  readonly bucket?: string;
  /** Places as people type them. A name means the object, if there is one, and otherwise the folder. */
  readonly places?: readonly string[];
  /** The exact keys of objects. */
  readonly objects?: readonly string[];
  readonly versionId?: string;
  /** The one access key to ask about, or the empty text for strangers. */
  readonly as?: string;
  /** Whether to look at the ACLs of only the first objects of each place. */
  readonly isQuick?: boolean;
  readonly change?: AccessDraft;
};

export type HolderKind =
  "stranger" | "root key" | "key" | "user" | "service account" | "role" | "policy claim";
export type HolderName = { readonly kind: HolderKind; readonly name: string };

export type Verdict = "allowed" | "conditional" | "refused";
/** What holds for the keys that match `where`, which is `BUCKET/PATTERN`. `rule` names what decides. */
export type Reason = { readonly verdict: Verdict; readonly where: string; readonly rule: string };
export type Extent = "all" | "some" | "none";
export type Cell = { readonly extent: Extent; readonly reasons: readonly Reason[] };
export type HolderAccess = HolderName & { readonly may: Partial<Record<Operation, Cell>> };
/** A bucket's website. `urls` is empty if the node that answers has no website port. */
export type SiteAddresses = { readonly hosts: readonly string[]; readonly urls: readonly string[] };
export type PlaceAccess = {
  readonly place: string;
  readonly holders: HolderAccess[];
  /** The website that also serves what strangers may read here. */
  readonly website?: SiteAddresses;
};

/** A difference that a draft makes. The reason is the one after the change. */
export type AccessChange = HolderName &
  Reason & { readonly operation: Operation; readonly opens: boolean };

export type AccessAnswer = {
  /** With a draft, this is the state after it. Holders who may do nothing are left out, except strangers. */
  readonly places: readonly PlaceAccess[];
  readonly changes: readonly AccessChange[];
  /** What the answer does not cover, as sentences. */
  readonly gaps: readonly string[];
  /** Whether every object and every pattern was looked at. */
  readonly isComplete: boolean;
  /** The sites whose pages may use a bucket that has no CORS rules. */
  readonly defaultOrigins: readonly string[];
};

export const OPERATION_WORDS: Readonly<Record<Operation, string>> = {
  read: "read",
  list: "list",
  write: "write",
  delete: "delete",
  readVersions: "read old versions",
};

export function holderText({ kind, name }: HolderName): string {
  if (kind === "stranger") return "Anyone, without a key";
  if (kind === "role") return `Whoever signs in with the role ${name}`;
  if (kind === "policy claim") return `Whoever signs in with a token that names the policy ${name}`;
  return name === "" ? `The new ${kind}` : `The ${kind} ${name}`;
}

export function reasonText({ verdict, where, rule }: Reason): string {
  if (verdict === "conditional") return `${where} depends on the conditions of ${rule}`;
  if (rule === "") return `nothing allows ${where}`;
  return `${where} is ${verdict} by ${rule}`;
}

const listed = (operations: readonly Operation[]): string =>
  new Intl.ListFormat("en").format(operations.map((each) => OPERATION_WORDS[each]));

/** A holder's cells, with the operations that have the same one put together. */
export function rowsOf({ may }: HolderAccess): (Cell & { readonly operations: string })[] {
  const known = OPERATIONS.filter((operation) => may[operation] !== undefined);
  const groups = Map.groupBy(known, (operation) => JSON.stringify(may[operation]));
  return Array.from(groups, ([cell, operations]) => ({
    ...(JSON.parse(cell) as Cell),
    operations: listed(operations),
  }));
}

/** One sentence for each holder and place that a draft changes. What it opens comes first. */
export function changeSentences(
  changes: readonly AccessChange[],
): { readonly text: string; readonly opens: boolean }[] {
  const groups = Map.groupBy(changes, ({ operation: _, ...rest }) => JSON.stringify(rest));
  const sentences = Array.from(groups.values(), (group) => {
    const { opens, where, rule, verdict, ...holder } = group[0] as AccessChange;
    const who = holderText(holder).replace(/^Anyone.*/, "$&,");
    const what = `${listed(group.map(({ operation }) => operation))} ${where}`;
    const when = verdict === "conditional" ? " under conditions" : "";
    const verb = opens ? "will be able to" : when ? "will be able to" : "will no longer be able to";
    const cause = rule === "" ? "" : `, by ${rule}`;
    return {
      opens,
      text: `${who} ${verb} ${what}${when && !opens ? " only" : ""}${when}${cause}.`,
    };
  });
  return sentences.sort((a, b) => Number(b.opens) - Number(a.opens));
}

export const siteText = ({ hosts, urls }: SiteAddresses): string =>
  urls.length > 0 ? urls.join(", ") : `${hosts.join(", ")} (this node has no website port)`;

/** How much of the first place anyone can read without a key. */
export const publicExtentOf = (place: PlaceAccess | undefined): Extent =>
  place?.holders.find(({ kind }) => kind === "stranger")?.may.read?.extent ?? "none";
