/**
 * The machine's settings that the table marks as remembered (docs/design/founding.md#protections): what a
 * node records of them, and which of them its next disk can take back.
 */

import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { withValues } from "../../config/checked-edit.ts";
import { type NodeSettings, parseNodeSettings } from "../../config/config.ts";
import { isSealed } from "../../config/seal/record.ts";
import { SETTINGS, settingOf } from "../../config/settings/table.ts";
import { protectionsOf } from "../../operations/join/protection.ts";
import type { OwnTraits, RememberedSetting } from "../../operations/members/traits.ts";
import { isLoopback } from "../../os/endpoint.ts";
import { REMEMBERED_BYTES_MAX } from "../../wire/paxos-messages.ts";
import type { DaemonOptions } from "../daemon/start.ts";
import { mustBeFree } from "../directory/failed-start.ts";
import type { EventLog } from "../events/event-log.ts";
import type { StartSettings } from "./settings.ts";

export function ownTraitsOf(
  node: NodeSettings,
  birth: Uint8Array,
  { starting, console, listed }: Pick<DaemonOptions, "starting" | "console" | "listed">,
): OwnTraits {
  // `cairn up` gives each of its nodes a console port by itself.
  const isLocal = listed === undefined && isLoopback(node.self.peer.host);
  const settings = node.settings
    .filter(({ key }) => node.own.given.has(key))
    .filter(({ key }) => settingOf(key)?.isRemembered && !(isLocal && key === "listen.console"))
    .map(({ key, value }) => ({ key, value: JSON.stringify(value) }))
    .filter(({ value }) => Buffer.byteLength(value) <= REMEMBERED_BYTES_MAX);
  const values = starting?.settings.values ?? {};
  const named = SETTINGS.filter(({ section, name }) => name in (values[section] ?? {}));
  const dropped = [...named.map(({ key }) => key), ...(console ? ["listen.console"] : [])];
  return { birth, protections: protectionsOf(isSealed(node.dir), node.tls), settings, dropped };
}

/** Throws unless this machine has the ports and the folders that `after` adds. */
function mustBeUsable(before: NodeSettings, after: NodeSettings): void {
  const had = Object.values(before.listen).map((at) => at?.port);
  const added = Object.entries(after.listen).flatMap(([name, at]) =>
    at === null || before.listen[name as keyof NodeSettings["listen"]] !== null ? [] : at,
  );
  if (added.some(({ port }) => had.includes(port)))
    throw new EngineError("CANNOT_LISTEN", "the node has another use for that port");
  mustBeFree(added);
  const absent = after.publicCerts.find(
    (folder) => !before.publicCerts.includes(folder) && !existsSync(resolve(after.dir, folder)),
  );
  if (absent !== undefined) throw new EngineError("NOT_FOUND", `${absent} does not exist`);
}

/** Adds to a new disk's config each remembered setting that its start leaves open, and that works here. */
export function withRemembered(
  { dir, values }: StartSettings,
  config: string,
  remembered: readonly RememberedSetting[],
  events: EventLog,
): string {
  let text = config;
  for (const { key, value } of remembered) {
    const entry = settingOf(key);
    if (entry?.isRemembered !== true || entry.name in (values[entry.section] ?? {})) continue;
    const before = parseNodeSettings(dir, text);
    if (before.own.given.has(key)) continue;
    try {
      const next = withValues(text, { [entry.section]: { [entry.name]: JSON.parse(value) } });
      mustBeUsable(before, parseNodeSettings(dir, next));
      text = next;
      events.info("setting of the former disk taken back", { key, value });
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      events.warn("setting of the former disk left out", { key, value, reason: error.message });
    }
  }
  return text;
}
