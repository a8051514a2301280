/**
 * Decides which value a cluster setting has (docs/design/settings.md): the one that was stated last, by a
 * command or by a change in a member's files. The ledger is the list of those statements. Pure.
 */
import { byName, list, oneOf, type ReceivedJson, text, texts, uint } from "../../base/shape.ts";

/** Values by key, each as JSON. */
export type StatedValues = Readonly<Record<string, string>>;
/** The value by which a command states that a setting is to be as if nothing set it. */
export const UNSET = "null";

export const ledgerSchema = {
  version: uint,
  /** The identity of each member whose files the ledger knows. */
  members: byName(text),
  /** The members that the ledger began with, until their files are known. */
  founders: texts,
  settings: byName({
    /** Until its first statement, the founders have `agreed` on a setting, or it `differs` and each keeps its own. */
    state: oneOf("agreed", "differs", "stated"),
    /** The oldest comes first. One that no member names is a command's, and is always the last. */
    statements: list({ value: text, members: texts }),
  }),
};
export type Ledger = ReceivedJson<typeof ledgerSchema>;
type Setting = Ledger["settings"][string];
type Statement = Setting["statements"][number];

/** What a member's files say. A new identity means new files, as on a new disk. */
export type MemberFiles = {
  readonly name: string;
  readonly identity: string;
  readonly values: StatedValues;
};

const UNSTATED: Setting = { state: "agreed", statements: [] };
const isCommand = ({ members }: Statement): boolean => members.length === 0;

export const newLedger = (founders: readonly string[]): Ledger => ({
  version: 0,
  members: {},
  founders: [...founders],
  settings: {},
});

const namedBy = ({ statements }: Setting, member: string): string | undefined =>
  statements.find(({ members }) => members.includes(member))?.value;

/** The statement that counts for a member, if any. */
export function statementFor(ledger: Ledger, key: string, member: string): Statement | undefined {
  const { state, statements } = ledger.settings[key] ?? UNSTATED;
  return state === "differs"
    ? statements.find(({ members }) => members.includes(member))
    : statements.at(-1);
}

/** Changes the ledger's settings and those with these further keys, and forgets those that say nothing. */
function mapSettings(
  ledger: Ledger,
  keys: readonly string[],
  change: (setting: Setting, key: string) => Setting,
): Ledger {
  const all = [...new Set([...Object.keys(ledger.settings), ...keys])].sort();
  const changed = all.map((key) => [key, change(ledger.settings[key] ?? UNSTATED, key)] as const);
  const kept = changed.filter(([, { statements }]) => statements.length > 0);
  return { ...ledger, settings: Object.fromEntries(kept) };
}

/** Takes a member out of its statement. That ends if nobody else names it, unless it is the one to `keep`. */
const withdrawn = (
  statements: readonly Statement[],
  member: string,
  keep?: Statement,
): Statement[] =>
  statements.flatMap((each) => {
    if (!each.members.includes(member)) return each;
    const members = each.members.filter((name) => name !== member);
    return members.length > 0 || each === keep ? { ...each, members } : [];
  });

/** Adds a member to the statement of this value, which keeps its place. Returns null if there is none. */
function repeated(
  statements: readonly Statement[],
  member: string,
  value: string,
): Statement[] | null {
  const at = statements.findLastIndex((each) => each.value === value);
  const members = [...(statements[at]?.members ?? []), member].sort();
  return at < 0 ? null : statements.with(at, { value, members });
}

/** Records a member's value below all others, so that it counts only if there are none. */
const gapFilled = (
  statements: readonly Statement[],
  member: string,
  value?: string,
): Statement[] =>
  value === undefined
    ? [...statements]
    : (repeated(statements, member, value) ?? [{ value, members: [member] }, ...statements]);

/** Applies a change in a member's files. */
function edited(setting: Setting, member: string, value?: string): Setting {
  if (value === namedBy(setting, member)) return setting;
  const rest = withdrawn(setting.statements, member);
  const differs = setting.state === "differs";
  if (value === undefined) return { state: differs ? "differs" : "stated", statements: rest };
  const statements = repeated(rest, member, value) ?? [
    ...rest.filter((each) => !isCommand(each)),
    { value, members: [member] },
  ];
  // The founders' own values have no order yet, so the one that is chosen now goes last.
  const rank = (each: Statement): number => Number(differs && each.value === value);
  return { state: "stated", statements: statements.toSorted((a, b) => rank(a) - rank(b)) };
}

/** Ends the disagreements that the members' files no longer have. `defaults` stand for absent keys. */
const settled = (ledger: Ledger, defaults: StatedValues): Ledger =>
  mapSettings(ledger, [], (setting, key) => {
    const values = Object.keys(ledger.members).map(
      (each) => namedBy(setting, each) ?? defaults[key],
    );
    const isOver = setting.state === "differs" && new Set(values).size <= 1;
    return isOver ? { ...setting, state: "agreed" } : setting;
  });

/** Forgets a member's files, but withdraws nothing: a value that counts, and that only it has named, becomes a command's. */
export function withoutMember(ledger: Ledger, member: string, defaults: StatedValues): Ledger {
  const { [member]: _, ...members } = ledger.members;
  const founders = ledger.founders.filter((name) => name !== member);
  const released = mapSettings({ ...ledger, members, founders }, [], ({ state, statements }) => ({
    state,
    statements: withdrawn(statements, member, state === "differs" ? undefined : statements.at(-1)),
  }));
  return settled(released, defaults);
}

/** Records what a member's files say now. Files that have not changed state nothing. */
export function withFiles(
  ledger: Ledger,
  { name, identity, values }: MemberFiles,
  defaults: StatedValues,
): Ledger {
  const keys = Object.keys(values);
  if (ledger.members[name] === identity)
    return settled(
      mapSettings(ledger, keys, (setting, key) => edited(setting, name, values[key])),
      defaults,
    );
  const others = withoutMember(ledger, name, defaults);
  const isCompared = ledger.founders.includes(name) && Object.keys(others.members).length > 0;
  const members = { ...others.members, [name]: identity };
  return mapSettings({ ...others, members }, keys, (setting, key) => {
    const last = setting.statements.at(-1);
    const agreed = last?.value ?? defaults[key];
    const isOpen = setting.state === "agreed" && (last === undefined || !isCommand(last));
    const disagrees = isCompared && isOpen && (values[key] ?? defaults[key]) !== agreed;
    const statements = gapFilled(setting.statements, name, values[key]);
    return { state: disagrees ? "differs" : setting.state, statements };
  });
}

/** Records a command. A null value takes the last command for that key back. */
export const withCommand = (
  ledger: Ledger,
  values: Readonly<Record<string, string | null>>,
): Ledger =>
  mapSettings(ledger, Object.keys(values), (setting, key) => {
    const value = values[key];
    if (value === undefined) return setting;
    const statements = setting.statements.filter((each) => !isCommand(each));
    return value === null
      ? { ...setting, statements }
      : { state: "stated", statements: [...statements, { value, members: [] }] };
  });
