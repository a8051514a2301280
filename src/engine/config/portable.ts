/**
 * A node's config for use on another machine, where its token files and disks may not exist.
 */
import { withValues } from "./checked-edit.ts";
import { type NodeSettings, parseNodeSettings, readConfig } from "./config.ts";
import { withoutDataSection } from "./data-config.ts";
import { OLD_TOKEN_NAMES, TOKEN_NAMES } from "./security-config.ts";

/** Returns the text of `config.toml`, with the token files inlined and nothing sealed. */
export async function portableConfig({ dir }: Pick<NodeSettings, "dir">): Promise<string> {
  const text = withoutDataSection(await readConfig(dir));
  const node = parseNodeSettings(dir, text);
  if (node.tokenFiles.length === 0) return text;
  const listen = TOKEN_NAMES.flatMap((name) => [
    [`${name}File`, undefined],
    [name, node[name] ?? undefined],
    [OLD_TOKEN_NAMES[name], node[OLD_TOKEN_NAMES[name]] ?? undefined],
  ]);
  return withValues(text, { listen: Object.fromEntries(listen) });
}
