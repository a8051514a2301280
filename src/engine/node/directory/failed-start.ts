/**
 * Keeps a start that fails from leaving its settings behind, where they would stop every later start.
 */
import { existsSync } from "node:fs";
import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import type { ConfigValues } from "../../config/checked-edit.ts";
import { CONFIG_FILE, readConfig, storedConfigText } from "../../config/config.ts";
import { SINGLE_NODE_MARKER } from "../../config/contents.ts";
import { parseToml } from "../../config/toml-section.ts";
import { type Endpoint, LOOPBACK_HOST, listenError, parseEndpoint } from "../../os/endpoint.ts";
import { lockFile } from "../../os/lock.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import { replaceFile, rewriteFile } from "../../os/replace-file.ts";

/** The files that a start writes from its options. `text` is that of `config.toml`, unsealed. */
export type SavedSettings = {
  readonly dir: string;
  readonly text: string;
  readonly singleMarker: string | null;
};

export async function saveSettings(dir: string): Promise<SavedSettings> {
  const marker = join(dir, SINGLE_NODE_MARKER);
  const singleMarker = existsSync(marker) ? await readFile(marker, "utf8") : null;
  return { dir, text: await readConfig(dir), singleMarker };
}

/**
 * Puts a stopped node's saved settings back, and returns whether that changed them. `started` are those
 * with which it was started. If it has learned of other members since, its file is newer and stays.
 */
export async function restoreSettings(saved: SavedSettings, started = saved): Promise<boolean> {
  const { dir, singleMarker } = saved;
  const [path, marker] = [join(dir, CONFIG_FILE), join(dir, SINGLE_NODE_MARKER)];
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  const text = await readConfig(dir);
  const membersIn = (each: string): unknown => (parseToml(path, each) as ConfigValues)["member"];
  if (text === saved.text || !Bun.deepEquals(membersIn(text), membersIn(started.text)))
    return false;
  await rewriteFile(path, storedConfigText(dir, saved.text));
  if (singleMarker === null) await rm(marker, { force: true });
  else await replaceFile(marker, singleMarker, 0o644);
  return true;
}

/** Tries these ports, each `[HOST:]PORT`. A new node has no earlier settings to return to, so it does that first. */
export const mustBeFreePorts = (ports: readonly string[]): void =>
  mustBeFree(
    ports.map((text) => parseEndpoint(text) ?? { host: LOOPBACK_HOST, port: Number(text) }),
  );

/** Throws CANNOT_LISTEN unless these addresses can be opened together. */
export function mustBeFree(ports: readonly Endpoint[]): void {
  using listeners = new DisposableStack();
  for (const at of ports.map(bindAddressOf)) {
    try {
      const listener = Bun.listen({ hostname: at.host, port: at.port, socket: { data() {} } });
      listeners.defer(() => listener.stop(true));
    } catch (cause) {
      throw listenError(at, cause);
    }
  }
}
