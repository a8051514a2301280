/**
 * Tries a service's settings before `cairn node install` writes them: reads them as `node run` would,
 * binds their ports, and asks the peers. Nothing here changes the machine.
 */

import { accessSync, constants, existsSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../../engine/base/errors.ts";
import { Trust } from "../../../engine/calls/client-trust.ts";
import { CONFIG_FILE, type NodeSettings } from "../../../engine/config/config.ts";
import { isSealed } from "../../../engine/config/seal/record.ts";
import type { SealSetting } from "../../../engine/config/seal/setting.ts";
import { SEAL_KEY_VARIABLE } from "../../../engine/config/seal/sources.ts";
import { type JoinHello, pollForTls, pollPeers } from "../../../engine/node/join/exchange.ts";
import { consoleAddress } from "../../../engine/node/join/listen.ts";
import { draftSettings, type PeeredSettings } from "../../../engine/node/join/newcomer.ts";
import { type Peer, previewSettings, protectionOf } from "../../../engine/node/join/settings.ts";
import { singleSettings } from "../../../engine/node/join/single.ts";
import type { Variables } from "../../../engine/operations/install/choices.ts";
import { leavesTlsOpen, type Protected } from "../../../engine/operations/join/protection.ts";
import type { Endpoint } from "../../../engine/os/endpoint.ts";
import type { NoReply, PollRound } from "../../../engine/paxos/cluster/founding.ts";
import { asOwnerOf } from "../../../engine/store/os/owner.ts";
import { settleOption } from "../../cli/option-values.ts";
import { type RunContext, runOptions } from "../run.ts";
import { readS3Presets, startSettingsOf, wantsConsole } from "../start-options.ts";

export type ServiceSettings = {
  readonly dir: string;
  /** The text of the environment file, and the variables in it. */
  readonly envText: string;
  readonly variables: Variables;
  /** The options that are passed empty, since an empty variable would not remove every setting. */
  readonly emptied: readonly string[];
  /** The tokens that are yet to be written, by the path of their file. */
  readonly tokens: ReadonlyMap<string, string>;
};

export type Trial = {
  readonly node: NodeSettings;
  readonly trust: Trust;
  /** Whether the node is empty, and takes the TLS of its cluster. */
  readonly followsTls: boolean;
  readonly ports: readonly Endpoint[];
  readonly console: Endpoint | undefined;
  /** The key that will seal the node, or null. */
  readonly seal: SealSetting | null;
  readonly protection: Protected;
};

/** A sealed service may get its key from systemd, which is gone while it is stopped. The caller then lends it. */
const lentSealKey = (dir: string): Variables =>
  isSealed(dir) ? { [SEAL_KEY_VARIABLE]: process.env[SEAL_KEY_VARIABLE] ?? "" } : {};

/** Reads the settings as the service would: from its own variables, and not from this process's. */
export async function trySettings(service: ServiceSettings): Promise<Trial> {
  const { dir, emptied, tokens } = service;
  // A token whose file is yet to be written is given by its value.
  const withValues = Object.entries(service.variables).map(([name, path]) =>
    tokens.has(path) ? [name.replace(/_FILE$/, ""), tokens.get(path)] : [name, path],
  );
  const variables: Variables = {
    ...lentSealKey(dir),
    ...Object.fromEntries(withValues),
    CAIRN_DIR: dir,
  };
  const values = runOptions.map((each) => [
    each.name,
    settleOption(each, emptied.includes(each.name) ? [""] : [], variables),
  ]);
  const options = { ...(Object.fromEntries(values) as RunContext["options"]), variables };
  const given = await startSettingsOf(options);
  await readS3Presets(options);
  const settings = given.isSingle ? await singleSettings(given, null) : given;
  const { name, peers } = settings;
  const self = peers?.find((each) => each.name === name);
  const isEmpty = !existsSync(join(dir, CONFIG_FILE));
  const node =
    !isEmpty || peers === null || self === undefined
      ? (await previewSettings(settings)).node
      : await draftAmongPeers({ ...settings, peers, self }, variables);
  const usual = wantsConsole(options, settings) ? consoleAddress(node) : undefined;
  const console = node.listen.console ?? usual;
  const ports = Object.values({ ...node.listen, console }).filter((each) => each != null);
  const followsTls = isEmpty && leavesTlsOpen(settings);
  return {
    node,
    trust: trustOf(node, variables),
    followsTls,
    ports,
    console,
    seal: settings.seal ?? null,
    protection: protectionOf(settings, node),
  };
}

/** Returns the settings that an empty node would have, with the TLS that it would take from its peers. */
async function draftAmongPeers(
  listed: PeeredSettings,
  variables: Variables,
): Promise<NodeSettings> {
  const draft = await draftSettings(listed);
  const node = draft(true);
  if (!leavesTlsOpen(listed)) return node;
  const others = listed.peers.filter((each) => each !== listed.self);
  const { hasTls } = await pollForTls({ ...node, trust: trustOf(node, variables) }, others);
  return draft(hasTls);
}

const trustOf = (node: NodeSettings, variables: Variables): Trust =>
  Object.assign(new Trust(node, variables), { isNode: true });

/** Checks that the directory's owner can read these files. Throws BAD_OPTION. */
export function mustBeReadable(dir: string, user: string, paths: readonly string[]): void {
  for (const path of paths)
    asOwnerOf(dir, () => {
      try {
        accessSync(path, constants.R_OK);
      } catch (cause) {
        throw new EngineError("BAD_OPTION", `the node's user ${user} cannot read ${path}`, {
          cause,
        });
      }
    });
}

/** Asks the peers whether they take the node's secret. */
export async function askPeers(
  trial: Trial,
  peers: readonly Peer[],
): Promise<PollRound<JoinHello | NoReply>> {
  const node = { ...trial.node, trust: trial.trust };
  return trial.followsTls ? (await pollForTls(node, peers)).round : pollPeers(node, peers);
}
