/**
 * The first start of an empty directory from settings (docs/design/founding.md). The node gets its
 * identity, and waits on its admin port until it has founded the cluster or has been admitted. It
 * then writes `config.toml`, which makes the directory an ordinary one.
 */

import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { dirname, join, relative } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { seedsIn, writeSeeds } from "../../config/auto-tls-files.ts";
import { type ConfigValues, withValues } from "../../config/checked-edit.ts";
import { replaceSecret } from "../../config/cluster-secret.ts";
import {
  CONFIG_FILE,
  defaultOrigin,
  IDENTITY_FILE,
  LOG_KEY_FILE,
  loadNode,
  type NodeSettings,
  parseNodeSettings,
  storedConfigText,
} from "../../config/config.ts";
import { publishFirstWait } from "../../config/first-wait.ts";
import { createSeedFile, setSeedAside } from "../../config/identity-file.ts";
import { memberLines } from "../../config/member-text.ts";
import { accessRulesOf } from "../../config/security-config.ts";
import { writeSettingsCopy } from "../../config/settings/copy.ts";
import { futureOf, type Task, toPromise } from "../../host/task.ts";
import { admitCaller } from "../../http/access.ts";
import { ALIVE, type Health, healthAnswer, publicHealth } from "../../http/health.ts";
import { errorAnswer, type HttpAnswer, type HttpRequest, splitTarget } from "../../http/types.ts";
import { founderSettings, foundersIn, foundingSeed } from "../../operations/join/founders.ts";
import { Newcomer } from "../../operations/join/newcomer.ts";
import { leavesTlsOpen, logTokenDefaults, tlsDefaults } from "../../operations/join/protection.ts";
import { pendingStep } from "../../operations/missing.ts";
import { endpointText, isLoopback } from "../../os/endpoint.ts";
import { lockFile } from "../../os/lock.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { RELEASE_FORMAT } from "../../paxos/cluster/finalized.ts";
import type { NoReply, PollRound } from "../../paxos/cluster/founding.ts";
import {
  derivedSeed,
  keyPairOf,
  publicKeysOf,
  publicKeyText,
  publicKeyTexts,
} from "../../wire/identity.ts";
import { BIRTH_BYTES } from "../../wire/paxos-messages.ts";
import { reportToSupervisor } from "../daemon/supervisor.ts";
import { readOrCreateSeed } from "../directory/cluster-folder.ts";
import { createStoreAtStart } from "../directory/init.ts";
import { applySeal } from "../directory/seal.ts";
import type { EventLog } from "../events/event-log.ts";
import { ClientPorts } from "../http/client-ports.ts";
import { firstStartDeps, watchHandshakes } from "./deps.ts";
import {
  answerJoin,
  JOIN_PATH,
  type JoinHello,
  type JoiningNode,
  type JoinWelcome,
  pollForTls,
  pollPeers,
  sendJoinRequest,
} from "./exchange.ts";
import { listenAddresses, portOverrides } from "./listen.ts";
import { withRemembered } from "./remembered.ts";
import {
  addressesOf,
  mergeConfigValues,
  type Peer,
  peersText,
  protectionOf,
  type StartSettings,
  withUsableNames,
} from "./settings.ts";

const GRACE_MS = 500;

export type PeeredSettings = StartSettings & {
  readonly self: Peer;
  readonly peers: readonly Peer[];
};
/** What makes a node a member. A founder also has the cluster secret, from which the first TLS authority follows. */
type Welcome = JoinWelcome & { readonly secret?: Uint8Array };
type Disk = JoiningNode & { readonly share: string };

/** Builds a new cluster's config. The first founder by name is the log's primary, and all get the signing key. */
function foundingConfig(disks: readonly Disk[], origin: unknown): Welcome {
  const shares = disks.map(({ share }) => share);
  const id = foundingSeed("cluster", shares);
  const logSeed = foundingSeed("log key", shares);
  const members = disks.map(
    ({ name, peer, log, admin, key, cosignerKey, receiptKey, birth }, at) => {
      const { number, roles } = founderSettings(at);
      const keys = { key, cosignerKey, receiptKey };
      return memberLines({ name, roles, peer, log, admin, ...keys, number, birth }).join("\n");
    },
  );
  const config = withValues(`${members.join("\n\n")}\n`, {
    cluster: {
      id: id.toHex(),
      origin: origin ?? defaultOrigin(id),
      logKey: publicKeyText(keyPairOf(logSeed).publicKey),
    },
    // The log token is never shown, since the admin token can add entries too.
    listen: { logToken: foundingSeed("log token", shares).toHex() },
    merge: { failover: "auto" },
  });
  const secret = foundingSeed("cluster secret", shares);
  return { config, logSeed: logSeed.toHex(), witnessPolicy: null, secret };
}

/** Returns the config values that are specific to this node: its name, listen addresses and start options. */
async function ownValues({
  self,
  peers,
  listenHost,
  ports,
  values,
}: PeeredSettings): Promise<ConfigValues> {
  const { cluster: _, ...given } = values;
  const addresses = Object.entries(await listenAddresses(self, peers, listenHost));
  const listen = Object.fromEntries(addresses.map(([port, at]) => [port, endpointText(at)]));
  const own = mergeConfigValues({ node: { name: self.name }, listen }, given);
  return mergeConfigValues(own, portOverrides(ports, own["listen"]));
}

/** Returns the node's config text: the cluster's `config` with the node's own values, and the defaults that protect it. */
function ownConfig(
  listed: PeeredSettings,
  own: ConfigValues,
  config: string,
  hasTls: boolean,
): string {
  const { listen = {} } = Bun.TOML.parse(config) as ConfigValues;
  const defaults = { listen: logTokenDefaults(listed, listen), tls: tlsDefaults(listed, hasTls) };
  return withValues(config, withUsableNames(listed, mergeConfigValues(defaults, own), {}));
}

/** Provisional settings, for a cluster that has TLS or none. */
type Draft = (hasTls: boolean) => NodeSettings;

/**
 * Builds provisional settings from `--peers`, with placeholder keys. They serve to contact the other
 * nodes, and to reject a bad setting before the cluster is founded. Throws BAD_CONFIG.
 */
export async function draftSettings(listed: PeeredSettings): Promise<Draft> {
  const disks = listed.peers.map((peer): Disk => {
    const seed = createHash("sha256").update(peer.name).digest();
    const birth = seed.subarray(0, BIRTH_BYTES).toHex();
    const keys = publicKeyTexts(publicKeysOf(seed));
    return { name: peer.name, ...addressesOf(peer), ...keys, birth, share: "" };
  });
  const { config } = foundingConfig(disks, listed.values["cluster"]?.["origin"]);
  const own = await ownValues(listed);
  return (hasTls) =>
    parseNodeSettings(listed.dir, ownConfig(listed, own, config, hasTls), "the settings");
}

/**
 * Founds or joins a cluster. Returns false if `signal` ends the wait. Throws BAD_CONFIG, NODE_EXISTS,
 * NODE_RUNNING, CANNOT_LISTEN.
 */
export async function joinCluster(
  listed: PeeredSettings,
  events: EventLog,
  signal: AbortSignal,
): Promise<boolean> {
  const { dir } = listed;
  const draft = await draftSettings(listed);
  await applySeal(draft(true), listed.seal, events);
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  if (existsSync(join(dir, CONFIG_FILE))) return true;
  const birth = (await createStoreAtStart(dir)).toHex();
  const seed = readOrCreateSeed(join(dir, IDENTITY_FILE));
  const disk = {
    name: listed.self.name,
    ...addressesOf(listed.self),
    ...publicKeyTexts(publicKeysOf(seed)),
    birth,
    share: derivedSeed(seed, "founding").toHex(),
  };
  const room = new JoinServer(listed, disk, draft, events, signal);
  await using open = new AsyncDisposableStack();
  open.defer(reportToSupervisor(() => room.health()));
  open.defer(publishFirstWait(dir, () => room.newcomer.report.reason));
  open.defer(() => room.close());
  await room.listen();
  const welcome = await toPromise(room.newcomer.join());
  if (welcome !== null) await writeJoinedNode(listed, welcome, room.hasTls, events);
  return welcome !== null;
}

/** Serves the admin port of an empty node, and carries its requests to the others. */
class JoinServer {
  readonly newcomer: Newcomer<JoinHello | NoReply, Welcome>;
  /** Whether the cluster has TLS, by the last poll. It counts only if the settings leave that open. */
  hasTls = true;
  private readonly listed: PeeredSettings;
  private readonly disk: Disk;
  private readonly draft: Draft;
  private readonly events: EventLog;
  private node: NodeSettings;
  /** The settings with which the node polls, which have TLS unless it is turned off. */
  private poller: NodeSettings;
  private port = new AsyncDisposableStack();

  constructor(
    listed: PeeredSettings,
    disk: Disk,
    draft: Draft,
    events: EventLog,
    signal: AbortSignal,
  ) {
    const origin = listed.values["cluster"]?.["origin"];
    const members = peersText(listed.peers);
    const terms = `--peers ${members}${origin === undefined ? "" : ` and the origin ${origin}`}`;
    this.listed = listed;
    this.disk = disk;
    this.draft = draft;
    this.events = events;
    this.node = draft(true);
    this.poller = this.node;
    this.newcomer = new Newcomer<JoinHello | NoReply, Welcome>(
      {
        ...firstStartDeps(this.node, events, signal),
        // A single node on loopback is unreachable from other machines, so it need not wait for their
        // connections.
        ...(listed.isSingle && isLoopback(this.node.listen.peer.host) ? { listenMs: 0 } : {}),
        askRound: () => this.askRound(),
        askEntry: (member) => this.askEntry(member, signal),
        listen: (callers) => watchHandshakes(bindAddressOf(this.node.listen.peer), callers),
        foundingConfig: (round) => {
          events.info("cluster founded", { members });
          return foundingConfig(foundersIn(round, disk.name, this.hello()), origin);
        },
      },
      disk.birth,
      terms,
    );
  }

  async listen(): Promise<void> {
    this.port = new AsyncDisposableStack();
    const clients = new ClientPorts(this.node, this.events, () => {});
    this.port.defer(await clients.open());
    const server = await clients.listen("admin", (request) => this.answer(request));
    this.port.defer(() => server.close(GRACE_MS));
  }

  close(): Promise<void> {
    return this.port.disposeAsync();
  }

  health(): Health {
    return {
      ready: false,
      missing: [pendingStep("cluster", "join", 0, this.newcomer.report.reason)],
    };
  }

  answer(request: HttpRequest): HttpAnswer | Promise<HttpAnswer> {
    const { path } = splitTarget(request.target);
    if (path === JOIN_PATH)
      return answerJoin(request, this.node, {
        hello: () => this.hello(),
        enter: () => Promise.reject(new EngineError("NOT_READY", "it is not a member yet")),
      });
    const health = this.health();
    const probes = new Map([
      ["/health", health],
      ["/livez", ALIVE],
      ["/readyz", { ...health, ready: this.newcomer.isAwaitingStart }],
    ]);
    const probed = probes.get(path);
    const audience = probed || path === "/authority" ? "anyone" : "reader";
    const who = admitCaller(request, audience, accessRulesOf(this.node, null));
    if (probed === undefined && who === "anonymous")
      return errorAnswer("NOT_READY", "this node is not a member yet");
    if (probed === undefined)
      return errorAnswer(
        "NOT_READY",
        `${this.disk.name} is not a member yet: ${this.newcomer.report.reason}`,
      );
    return healthAnswer(who === "admin" || who === "reader" ? probed : publicHealth(probed));
  }

  private *askRound(): Task<PollRound<JoinHello | NoReply>> {
    this.reload();
    const { peers } = this.listed;
    if (!leavesTlsOpen(this.listed)) return yield* futureOf(pollPeers(this.node, peers));
    const { hasTls, round } = yield* futureOf(pollForTls(this.poller, peers));
    if (hasTls !== this.hasTls) yield* futureOf(this.listenAnew(hasTls));
    return round;
  }

  /** Opens the admin port with or without TLS, since a member calls back in its own way before it admits a node. */
  private async listenAnew(hasTls: boolean): Promise<void> {
    if (!hasTls) this.events.warn("the cluster has no TLS, so this node joins it without", {});
    this.hasTls = hasTls;
    this.node = this.draft(hasTls);
    await this.close();
    await this.listen();
  }

  private *askEntry(member: string, signal: AbortSignal): Task<JoinWelcome | EngineError> {
    const { share: _, ...disk } = this.disk;
    const entry = {
      kind: "enter",
      ...disk,
      votes: this.listed.votes,
      release: RELEASE_FORMAT,
      protection: protectionOf(this.listed, this.node),
    } as const;
    const peer = this.listed.peers.find(({ name }) => name === member);
    invariant(peer !== undefined, "only a listed node is asked");
    return yield* futureOf(sendJoinRequest(this.node, peer, entry, signal));
  }

  /** Rereads the settings, since a wrong secret may have been corrected in its file. */
  private reload(): void {
    try {
      this.node = this.draft(this.hasTls);
      this.poller = this.draft(true);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    }
  }

  private hello(): JoinHello & Disk {
    return { ...this.disk, ...this.newcomer.founder.report() };
  }
}

/** Writes the files of an admitted node. The config comes last, so after a crash the node still counts as new. */
async function writeJoinedNode(
  listed: PeeredSettings,
  { config, ledger, logSeed, witnessPolicy, authority = [], remembered = [], secret }: Welcome,
  isReachedByTls: boolean,
  events: EventLog,
): Promise<void> {
  const { dir } = listed;
  // The authority comes under the seal, so a relay that strips TLS cannot leave the node without it.
  const hasTls = isReachedByTls || authority.length > 0;
  const own = ownConfig(listed, await ownValues(listed), config, hasTls);
  const text = withRemembered(listed, own, remembered, events);
  setSeedAside(join(dir, LOG_KEY_FILE));
  if (logSeed !== null) createSeedFile(join(dir, LOG_KEY_FILE), Uint8Array.fromHex(logSeed));
  if (ledger !== undefined) await writeSettingsCopy(dir, ledger);
  const { witnessPolicy: policy, tls } = await loadNode(dir, text);
  // With these, the node's first certificate as a member is one that clients trust.
  const seeds = seedsIn(authority);
  if (tls?.auto && seeds !== null) await writeSeeds(dir, seeds);
  if (tls?.auto && secret instanceof Uint8Array) await replaceSecret(dir, secret, []);
  if (policy !== null && witnessPolicy !== null && !relative(dir, policy).startsWith("..")) {
    await mkdir(dirname(policy), { recursive: true, mode: 0o700 });
    await replaceFile(policy, Uint8Array.fromBase64(witnessPolicy), 0o644);
  }
  await replaceFile(join(dir, CONFIG_FILE), storedConfigText(dir, text), 0o600);
}
