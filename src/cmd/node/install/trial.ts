/**
 * Tries a service's settings before `cairn node install` writes them: reads them as `node run` would,
 * binds their ports, and asks the peers. Nothing here changes the machine.
 */

import { accessSync, constants, existsSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../../engine/base/errors.ts";
import { CONFIG_FILE, type NodeSettings } from "../../../engine/node/config/config.ts";
import { Trust } from "../../../engine/node/http/client-trust.ts";
import { fetchNode } from "../../../engine/node/http/fetch-node.ts";
import { classifyFetchError, pollPeers } from "../../../engine/node/join/exchange.ts";
import { consoleAddress } from "../../../engine/node/join/listen.ts";
import { draftSettings } from "../../../engine/node/join/newcomer.ts";
import { type Peer, previewSettings } from "../../../engine/node/join/settings.ts";
import { singleSettings } from "../../../engine/node/join/single.ts";
import { type Endpoint, endpointText, listenError } from "../../../engine/node/os/endpoint.ts";
import { bindAddressOf } from "../../../engine/node/os/own-name.ts";
import type { Variables } from "../../../engine/operations/install/choices.ts";
import type { PollRound } from "../../../engine/paxos/cluster/founding.ts";
import { asOwnerOf } from "../../../engine/store/os/owner.ts";
import { settleOption } from "../../cli/option-values.ts";
import { type RunContext, runOptions } from "../run.ts";
import { readS3Presets, startSettingsOf, wantsConsole } from "../start-options.ts";

const PROBE_MS = 2_000;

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
  readonly ports: readonly Endpoint[];
  readonly console: Endpoint | undefined;
};

/** Reads the settings as the service would: from its own variables, and not from this process's. */
export async function trySettings(service: ServiceSettings): Promise<Trial> {
  const { dir, emptied, tokens } = service;
  // A token whose file is yet to be written is given by its value.
  const withValues = Object.entries(service.variables).map(([name, path]) =>
    tokens.has(path) ? [name.replace(/_FILE$/, ""), tokens.get(path)] : [name, path],
  );
  const variables: Variables = { ...Object.fromEntries(withValues), CAIRN_DIR: dir };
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
  const node =
    existsSync(join(dir, CONFIG_FILE)) || peers === null || self === undefined
      ? (await previewSettings(settings)).node
      : (await draftSettings({ ...settings, peers, self }))();
  const usual = wantsConsole(options, settings) ? consoleAddress(node) : undefined;
  const console = node.listen.console ?? usual;
  const ports = Object.values({ ...node.listen, console }).filter((each) => each != null);
  const trust = Object.assign(new Trust(node, variables), { isNode: true });
  return { node, trust, ports, console };
}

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

/** Throws CANNOT_LISTEN if one of the addresses is taken, or is not this machine's. */
export function mustBeFree(ports: readonly Endpoint[]): void {
  for (const at of ports.map(bindAddressOf))
    try {
      Bun.listen({ hostname: at.host, port: at.port, socket: { data() {} } }).stop(true);
    } catch (cause) {
      throw listenError(at, cause);
    }
}

/** Asks the peers whether they take the node's secret. */
export function askPeers({ node, trust }: Trial, peers: readonly Peer[]): Promise<PollRound> {
  return pollPeers({ ...node, trust }, peers);
}

/** Whether peers run, and none of them with `--tls auto`. The requests carry no secret. */
export async function lacksAutoTls(peers: readonly Peer[]): Promise<boolean> {
  const hasAutoTls = ({ admin }: Peer): Promise<boolean | null> =>
    fetchNode(
      `https://${endpointText(admin)}/authority`,
      {
        isUnverified: true,
        proxy: false,
        keepalive: false,
        signal: AbortSignal.timeout(PROBE_MS),
      },
      new Trust(),
    ).then(
      // A node that is not a member yet does not know the authority.
      ({ status }) => status === 200 || status === 503,
      (cause) => (classifyFetchError(cause) === "refused" ? false : null),
    );
  const answers = await Promise.all(peers.map(hasAutoTls));
  return answers.includes(false) && !answers.includes(true);
}
