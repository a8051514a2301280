/**
 * Writes a node's `config.toml` in the layout that `config.ts` reads. It writes the required keys
 * and only those settings that were given, so that defaults stay defaults. The file is meant for
 * hand editing: a running node changes only the other members in it (`live-config.ts`).
 */
import { join } from "node:path";
import { toHex } from "../base/bytes.ts";
import type { NodeId } from "../base/ids.ts";
import { type Endpoint, endpointText } from "../os/endpoint.ts";
import { replaceFile } from "../os/replace-file.ts";
import { publicKeyText } from "../wire/identity.ts";
import { CONFIG_FILE, type MemberConfig, SERVICE_PORTS, type ServicePort } from "./config.ts";
import { memberLines, memberTextOf, tomlPair } from "./member-text.ts";

export type ConfigDraft = {
  readonly clusterId: Uint8Array;
  readonly origin: string;
  readonly logKey: Uint8Array;
  readonly self: NodeId;
  readonly listen: {
    readonly peer: Endpoint;
    readonly admin: Endpoint;
    readonly log: Endpoint;
  } & Readonly<Partial<Record<ServicePort, Endpoint>>>;
  readonly adminToken: string | null;
  readonly members: readonly MemberConfig[];
  /** `[merge]` settings that differ from their defaults. */
  readonly knobs: Readonly<Record<string, number | string>>;
  readonly settings?: ExtraSettings | undefined;
};

/** Further settings, by section. */
export type ExtraSettings = Readonly<
  Record<string, Readonly<Record<string, number | string | boolean | readonly string[]>>>
>;

/** Writes `config.toml` with mode 0600, because the file may later hold a token. */
export const writeConfig = (dir: string, draft: ConfigDraft): Promise<void> =>
  replaceFile(join(dir, CONFIG_FILE), configText(draft), 0o600);

function configText(draft: ConfigDraft): string {
  const { cluster = {}, listen = {}, ...others } = draft.settings ?? {};
  const pairs = (settings: ExtraSettings[string]): string[] =>
    Object.entries(settings).map(([key, value]) => tomlPair(key, value));
  const sections = [
    [
      "# Settings of one node. `cairn config show --origin` prints every effective setting and where it comes from.",
    ],
    [
      "[cluster]",
      tomlPair("id", toHex(draft.clusterId)),
      tomlPair("origin", draft.origin),
      tomlPair("logKey", publicKeyText(draft.logKey)),
      ...pairs(cluster),
    ],
    ["[node]", tomlPair("name", draft.self)],
    [
      "[listen]",
      ...(["peer", "admin", "log", ...SERVICE_PORTS] as const).flatMap((port) => {
        const at = draft.listen[port];
        return at === undefined ? [] : [tomlPair(port, endpointText(at))];
      }),
      ...pairs({ ...(draft.adminToken !== null && { adminToken: draft.adminToken }), ...listen }),
    ],
    ["[merge]", ...pairs(draft.knobs)],
    ...Object.entries(others).map(([name, settings]) => [`[${name}]`, ...pairs(settings)]),
    ...draft.members.map((member) => memberLines(memberTextOf(member))),
  ];
  return `${sections.map((lines) => lines.join("\n")).join("\n\n")}\n`;
}
