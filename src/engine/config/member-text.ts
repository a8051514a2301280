/**
 * Edits the `[[member]]` sections of `config.toml` as text. A running node or a membership command
 * changes one section and leaves the rest of the hand-edited file as it is. Every edit is checked
 * (`checked-edit.ts`). Does no I/O, and leaves the meaning of a section to `config.ts`.
 */
import { toHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type Endpoint, endpointText } from "../os/endpoint.ts";
import { publicKeyTexts } from "../wire/identity.ts";
import { checkedEdit, ensureTable, type TomlTable } from "./checked-edit.ts";
import { type MemberConfig, type NodeConfig, type Role, SERVICE_PORTS } from "./config.ts";
import { tomlHeaderIn, tomlKeyIn } from "./toml-section.ts";

/** The values of one `[[member]]` section, as written in `config.toml`. */
export type MemberText = {
  readonly name: string;
  readonly roles: readonly Role[];
  readonly peer: string;
  readonly log: string;
  readonly admin: string;
  readonly key: string;
  readonly cosignerKey: string;
  readonly receiptKey: string;
  readonly number?: number;
  readonly birth?: string;
};

export const memberTextOf = ({ name, roles, voter, ...member }: MemberConfig): MemberText => ({
  name,
  roles,
  peer: endpointText(member.peer),
  log: endpointText(member.log),
  admin: endpointText(member.admin),
  ...publicKeyTexts(member),
  ...(voter === null ? {} : { number: voter.number, birth: toHex(voter.birth) }),
});

/**
 * A JSON string without control characters is a valid TOML basic string, and our values have none.
 */
const valueText = (value: string | number | boolean | readonly string[]): string =>
  Array.isArray(value) ? `[${value.map(valueText).join(", ")}]` : JSON.stringify(value);

export const tomlPair = (
  key: string,
  value: string | number | boolean | readonly string[],
): string => `${key} = ${valueText(value)}`;

export const memberLines = (member: MemberText): string[] => [
  "[[member]]",
  ...Object.entries(member).map(([key, value]) => tomlPair(key, value)),
];

/** Replaces the member's section, or appends it if there is none. */
export function withMember(text: string, member: MemberText): string {
  const section = sectionOf(text, member.name);
  const edited =
    section === null
      ? `${text.trimEnd()}\n\n${memberLines(member).join("\n")}\n`
      : spliced(text, section, memberLines(member));
  return checkedEdit(text, edited, (root) => {
    const all = membersIn(root);
    const at = all.findIndex((each) => each["name"] === member.name);
    root["member"] = at < 0 ? [...all, member] : all.with(at, member);
  });
}

export function withoutMember(text: string, name: string): string {
  const section = sectionOf(text, name);
  const edited = section === null ? text : `${spliced(text, section, []).trimEnd()}\n`;
  return checkedEdit(text, edited, (root) => {
    root["member"] = membersIn(root).filter((each) => each["name"] !== name);
  });
}

/** Writes the member's keys or addresses into its section. Throws UNKNOWN_NODE, naming the file. */
export function withMemberValues(
  text: string,
  name: string,
  keys: Readonly<Record<string, string>>,
  path: string,
): string {
  const section = sectionOf(text, name) ?? { from: 0, lines: [] };
  const lines = section.lines.map((line) => {
    const key = tomlKeyIn(line) ?? "";
    // replace only the value: a comment may follow it
    return Object.hasOwn(keys, key)
      ? line.replace(/(?<==\s*)(?:"[^"]*"|'[^']*')/, JSON.stringify(keys[key]))
      : line;
  });
  return checkedEdit(text, spliced(text, section, lines), (root) => {
    Object.assign(memberIn(root, name, path), keys);
  });
}

/** Sets a member's roles in the config's text. Throws UNKNOWN_NODE. */
export function withRoles(text: string, name: string, roles: readonly Role[]): string {
  const section = sectionOf(text, name) ?? { from: 0, lines: [] };
  const lines = section.lines.map((line) =>
    tomlKeyIn(line) === "roles" ? line.replace(/\[.*?\]/, valueText(roles)) : line,
  );
  return checkedEdit(text, spliced(text, section, lines), (root) => {
    memberIn(root, name, "the config")["roles"] = roles;
  });
}

/**
 * Turns another member's config into the config of `name`, which must be listed in it. The node
 * listens on the addresses given in its member section.
 */
export function configTextFor(text: string, name: string): string {
  const own = sectionOf(text, name);
  const othersKeys = [...SERVICE_PORTS, "etcdUrl", "console", "website"];
  const address = (port: string): string =>
    own?.lines.find((line) => tomlKeyIn(line) === port) ?? "";
  let section: string | null = null;
  const edited = text
    .split("\n")
    .flatMap((line) => {
      section = tomlHeaderIn(line) ?? section;
      const key = tomlKeyIn(line) ?? "";
      if (section === "node" && key === "name") return tomlPair("name", name);
      if (section === "node" && key === "zone") return [];
      if (section === "listen" && othersKeys.includes(key)) return [];
      return section === "listen" && ["peer", "admin", "log"].includes(key) ? address(key) : line;
    })
    .join("\n");
  return checkedEdit(text, edited, (root) => {
    const { peer, admin, log } = memberIn(root, name, "the config");
    const listen = Object.assign(ensureTable(root, "listen"), { peer, admin, log });
    for (const key of othersKeys) delete listen[key];
    ensureTable(root, "node")["name"] = name;
    delete ensureTable(root, "node")["zone"];
  });
}

/** Sets a port in `[listen]`. A service port that is not there yet goes after the `log` port. */
export function withListen(
  text: string,
  service: keyof NodeConfig["listen"],
  at: Endpoint,
): string {
  const lines = text.split("\n");
  const header = lines.findIndex((line) => tomlHeaderIn(line) === "listen");
  const log = lines.findIndex((line, index) => index > header && tomlKeyIn(line) === "log");
  let after = Math.max(header, log);
  for (const port of SERVICE_PORTS) if (tomlKeyIn(lines[after + 1] ?? "") === port) after++;
  const end = lines.findIndex((line, index) => index > header && tomlHeaderIn(line) !== null);
  const own = lines.findIndex(
    (line, index) => index > header && (end < 0 || index < end) && tomlKeyIn(line) === service,
  );
  const line = tomlPair(service, endpointText(at));
  const edited = (own < 0 ? lines.toSpliced(after + 1, 0, line) : lines.with(own, line)).join("\n");
  return checkedEdit(text, edited, (root) => {
    ensureTable(root, "listen")[service] = endpointText(at);
  });
}

const membersIn = ({ member }: TomlTable): TomlTable[] => (Array.isArray(member) ? member : []);

function memberIn(root: TomlTable, name: string, path: string): TomlTable {
  const found = membersIn(root).find((each) => each["name"] === name);
  if (found === undefined)
    throw new EngineError("UNKNOWN_NODE", `${name} is not a member in ${path}`);
  return found;
}

type Section = { readonly from: number; readonly lines: readonly string[] };

const spliced = (text: string, { from, lines }: Section, next: readonly string[]): string =>
  text
    .split("\n")
    .toSpliced(from, lines.length, ...next)
    .join("\n");

/**
 * The member's `[[member]]` section up to its last value. Comments after that may belong to the
 * next section.
 */
function sectionOf(text: string, name: string): Section | null {
  const all = text.split("\n");
  for (const [from, header] of all.entries()) {
    if (tomlHeaderIn(header) !== "member") continue;
    const next = all.findIndex((line, at) => at > from && tomlHeaderIn(line) !== null);
    const lines = all.slice(from, next < 0 ? all.length : next);
    if (nameIn(lines) === name)
      return {
        from,
        lines: lines.slice(0, lines.findLastIndex((line) => !/^\s*(?:#|$)/.test(line)) + 1),
      };
  }
  return null;
}

const nameIn = (lines: readonly string[]): string | null => {
  const line = lines.find((each) => tomlKeyIn(each) === "name") ?? "";
  return /=\s*["']([^"']*)["']/.exec(line)?.[1] ?? null;
};
