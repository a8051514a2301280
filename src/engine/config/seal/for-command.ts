/**
 * The settings with which a command calls the cluster of a node's directory. Of a sealed directory it opens
 * only the token that it sends. So `cairn status` needs no seal key if that token's file is elsewhere.
 */
import { join } from "node:path";
import type { ConfigValues } from "../checked-edit.ts";
import {
  CONFIG_FILE,
  loadNode,
  type NodeSettings,
  parseNodeSettings,
  readStoredText,
} from "../config.ts";
import { parseToml } from "../toml-section.ts";
import { isSealed } from "./record.ts";

const OTHER_TOKEN = /^(read|log|join|old(Read|Log|Join))Token(File)?$/;

export async function loadForCommand(dir: string): Promise<NodeSettings> {
  if (!isSealed(dir)) return loadNode(dir);
  const stored = parseToml(join(dir, CONFIG_FILE), await readStoredText(dir)) as ConfigValues;
  const {
    webhook: _webhooks,
    publish: _publish,
    requests: _requests,
    listen = {},
    ...others
  } = stored;
  const hasAdminToken = (listen["adminToken"] ?? listen["adminTokenFile"]) !== undefined;
  const needed = Object.entries(listen).filter(([key]) => !hasAdminToken || !OTHER_TOKEN.test(key));
  const text = Bun.TOML.stringify({ ...others, listen: Object.fromEntries(needed) });
  const node = parseNodeSettings(dir, text ?? "");
  // The admin token adds entries too.
  return { ...node, logToken: node.logToken ?? node.adminToken };
}
