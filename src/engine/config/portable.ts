/**
 * A node's config for use on another machine, where its token files and disks may not exist.
 */

import { checkedEdit, withValues } from "./checked-edit.ts";
import { type NodeSettings, parseNodeSettings, readConfig } from "./config.ts";
import { withoutDataSection } from "./data-config.ts";
import { readWebhooks } from "./s3-config.ts";
import { OLD_TOKEN_NAMES, TOKEN_NAMES } from "./security-config.ts";
import { effectiveValues } from "./settings/overlay.ts";
import { SETTINGS, settingOf } from "./settings/table.ts";
import { type GivenValues, SettingValues } from "./settings/values.ts";

/** Returns the text of `config.toml`, with the token files and the cluster's settings inlined, and nothing sealed. */
export async function portableConfig({ dir }: Pick<NodeSettings, "dir">): Promise<string> {
  const stored = withoutDataSection(await readConfig(dir));
  const node = parseNodeSettings(dir, stored);
  const text = withSharedValues(stored, node.own.given, effectiveValues(node.own, node.ledger));
  if (node.tokenFiles.length === 0) return text;
  const listen = TOKEN_NAMES.flatMap((name) => [
    [`${name}File`, undefined],
    [name, node[name] ?? undefined],
    [OLD_TOKEN_NAMES[name], node[OLD_TOKEN_NAMES[name]] ?? undefined],
  ]);
  return withValues(text, { listen: Object.fromEntries(listen) });
}

/**
 * Leaves out of a joining node's config what the cluster's ledger has, so that a value ends once the files
 * that really name it do not. Until the ledger knows every founder, the node inherits each value.
 */
export function withoutSharedValues(text: string, { dir, ledger }: NodeSettings): string {
  if (ledger === null || ledger.founders.length > 0) return text;
  const { given } = parseNodeSettings(dir, text).own;
  const kept = [...given].filter(
    ([key]) => settingOf(key)?.owner !== "cluster" || ledger.settings[key]?.state === "differs",
  );
  return withSharedValues(text, given, new Map(kept));
}

/** Changes the cluster's settings in a config's text from the values `before` to those `after`. */
function withSharedValues(text: string, before: GivenValues, after: GivenValues): string {
  const changed = SETTINGS.filter(
    ({ key, owner }) =>
      owner === "cluster" && !Bun.deepEquals(before.get(key)?.value, after.get(key)?.value),
  );
  const edited = changed.reduce(
    (each, { key, section, name }) =>
      withValues(each, { [section]: { [name]: after.get(key)?.value } }),
    text,
  );
  const [was, webhooks] = [before, after].map((each) =>
    readWebhooks(new SettingValues(null, each)),
  );
  if (webhooks === undefined || Bun.deepEquals(was, webhooks)) return edited;
  return checkedEdit(edited, edited, (root) => {
    root["webhook"] = webhooks.map(({ authToken, ...rest }) =>
      authToken === null ? rest : { ...rest, authToken },
    );
    if (webhooks.length === 0) delete root["webhook"];
  });
}
