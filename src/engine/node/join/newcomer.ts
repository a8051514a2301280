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
import { admitCaller } from "../../http/access.ts";
import { ALIVE, type Health, healthAnswer, publicHealth } from "../../http/health.ts";
import { errorAnswer, type HttpAnswer, type HttpRequest, splitTarget } from "../../http/types.ts";
import { step } from "../../operations/missing.ts";
import {
  Founder,
  objectionTo,
  type Report,
  type Round,
  type Unheard,
  type Waiting,
} from "../../paxos/founding.ts";
import { awaitsStart, type Reach } from "../../paxos/reach.ts";
import {
  derivedSeed,
  keyPairOf,
  publicKeysOf,
  publicKeyText,
  publicKeyTexts,
} from "../../wire/identity.ts";
import { withValues } from "../config/checked-edit.ts";
import {
  CONFIG_FILE,
  defaultOrigin,
  IDENTITY_FILE,
  LOG_KEY_FILE,
  loadNode,
  type NodeSettings,
  readSettings,
} from "../config/config.ts";
import { createSeedFile, setSeedAside } from "../config/identity-file.ts";
import { memberLines } from "../config/member-text.ts";
import { accessOf } from "../config/security-config.ts";
import { reportToSupervisor } from "../daemon/supervisor.ts";
import { keptSeed } from "../directory/cluster-folder.ts";
import { createStartedStore } from "../directory/init.ts";
import type { EventLog } from "../events/event-log.ts";
import { ClientPorts } from "../http/client-ports.ts";
import { endpointText } from "../os/endpoint.ts";
import { lockFile } from "../os/lock.ts";
import { bindable } from "../os/own-name.ts";
import { pause } from "../os/pause.ts";
import { replaceFile } from "../os/replace-file.ts";
import { BIRTH_BYTES } from "../store/birth.ts";
import { type CallWatch, watchCalls } from "./callers.ts";
import {
  answerJoin,
  askEntry,
  askRound,
  type Hello,
  JOIN_PATH,
  type Newcomer,
  type Welcome,
} from "./exchange.ts";
import { markedDiskOf } from "./marked-disk.ts";
import {
  listenAddresses,
  merged,
  type Peer,
  peersText,
  type StartSettings,
  type Values,
} from "./settings.ts";
import { WaitReport } from "./wait-report.ts";

const ROUND_MS = 250;
const GRACE_MS = 500;
/** Asking again does not help against these. */
const FINAL_CODES: readonly string[] = ["BAD_CONFIG", "NODE_RUNNING", "USAGE"];

export type Listed = StartSettings & { readonly self: Peer; readonly peers: readonly Peer[] };
type Disk = Newcomer & { readonly share: string };

const addressesOf = ({ peer, admin, log }: Peer) => ({
  peer: endpointText(peer),
  admin: endpointText(admin),
  log: endpointText(log),
});

/** The first founder by name is the log's primary. All have its key, so any can take over. */
function foundingConfig(disks: readonly Disk[], origin: unknown): Welcome {
  const seedFor = (purpose: string): Uint8Array =>
    createHash("sha256")
      .update(`${purpose} ${disks.map(({ share }) => share)}`)
      .digest();
  const id = seedFor("cluster");
  const logSeed = seedFor("log key");
  const members = disks.map(
    ({ name, peer, log, admin, key, cosignerKey, receiptKey, birth }, at) => {
      const roles = [at === 0 ? "primary" : "secondary", "storage", "frontend"] as const;
      const keys = { key, cosignerKey, receiptKey };
      return memberLines({ name, roles, peer, log, admin, ...keys, number: at + 1, birth }).join(
        "\n",
      );
    },
  );
  const config = withValues(`${members.join("\n\n")}\n`, {
    cluster: {
      id: id.toHex(),
      origin: origin ?? defaultOrigin(id),
      logKey: publicKeyText(keyPairOf(logSeed).publicKey),
    },
    merge: { failover: "auto" },
  });
  return { config, logSeed: logSeed.toHex(), witnessPolicy: null };
}

/** The node's own part of its config. */
async function ownValues({ self, peers, listenHost, values }: Listed): Promise<Values> {
  const { cluster: _, ...given } = values;
  const addresses = Object.entries(await listenAddresses(self, peers, listenHost));
  const listen = Object.fromEntries(addresses.map(([port, at]) => [port, endpointText(at)]));
  return merged({ node: { name: self.name }, listen }, given);
}

/**
 * The settings as they would be in a cluster of the listed nodes, with made-up keys. They say how to
 * reach the others, and show a mistake before anything is founded. Throws BAD_CONFIG.
 */
async function draftSettings(listed: Listed): Promise<() => NodeSettings> {
  const disks = listed.peers.map((peer): Disk => {
    const seed = createHash("sha256").update(peer.name).digest();
    const birth = seed.subarray(0, BIRTH_BYTES).toHex();
    const keys = publicKeyTexts(publicKeysOf(seed));
    return { name: peer.name, ...addressesOf(peer), ...keys, birth, share: "" };
  });
  const { config } = foundingConfig(disks, listed.values["cluster"]?.["origin"]);
  const text = withValues(config, await ownValues(listed));
  return () => readSettings(listed.dir, text, "the settings");
}

/** Returns false if `signal` ends the wait. Throws BAD_CONFIG, NODE_EXISTS, NODE_RUNNING, CANNOT_LISTEN. */
export async function joinCluster(
  listed: Listed,
  events: EventLog,
  signal: AbortSignal,
): Promise<boolean> {
  const { dir } = listed;
  const draft = await draftSettings(listed);
  draft();
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  if (existsSync(join(dir, CONFIG_FILE))) return true;
  const birth = (await createStartedStore(dir)).toHex();
  const seed = keptSeed(join(dir, IDENTITY_FILE));
  const disk = {
    name: listed.self.name,
    ...addressesOf(listed.self),
    ...publicKeyTexts(publicKeysOf(seed)),
    birth,
    share: derivedSeed(seed, "founding").toHex(),
  };
  const room = new WaitingRoom(listed, disk, draft, events);
  await using open = new AsyncDisposableStack();
  const clients = new ClientPorts(draft(), events, () => {});
  open.defer(await clients.open());
  open.defer(reportToSupervisor(() => room.health()));
  const server = await clients.listen("admin", (request) => room.answer(request));
  open.defer(() => server.close(GRACE_MS));
  const welcome = await room.wait(signal).finally(() => room.stopListening());
  if (welcome !== null) await moveIn(listed, welcome);
  return welcome !== null;
}

const reachIn = (round: Round): Round<Reach> =>
  new Map([...round].map(([name, said]) => [name, "detail" in said ? said.kind : "answers"]));

class WaitingRoom {
  private readonly listed: Listed;
  private readonly disk: Disk;
  private readonly draft: () => NodeSettings;
  private readonly events: EventLog;
  private readonly founder: Founder;
  private readonly report: WaitReport;
  private node: NodeSettings;
  private calls: CallWatch | null = null;
  /** It has found no sign of a cluster. Later calls come from founders that were faster. */
  private mayFound = false;
  private isAwaitingStart = false;

  constructor(listed: Listed, disk: Disk, draft: () => NodeSettings, events: EventLog) {
    const origin = listed.values["cluster"]?.["origin"];
    const terms = `--peers ${peersText(listed.peers)}${origin === undefined ? "" : ` and the origin ${origin}`}`;
    this.listed = listed;
    this.disk = disk;
    this.draft = draft;
    this.events = events;
    this.node = draft();
    this.founder = new Founder(disk.name, disk.birth, terms);
    this.report = new WaitReport(events);
  }

  health(): Health {
    return { ready: false, missing: [step("cluster", "join", 0, this.report.reason)] };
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
      ["/readyz", { ...health, ready: this.isAwaitingStart }],
    ]);
    const probed = probes.get(path);
    const who = admitCaller(request, probed ? "anyone" : "reader", accessOf(this.node, null));
    if (probed === undefined)
      return errorAnswer(
        "NOT_READY",
        `${this.disk.name} is not a member yet: ${this.report.reason}`,
      );
    return healthAnswer(who === "admin" || who === "reader" ? probed : publicHealth(probed));
  }

  /** Null if `signal` ends the wait. */
  async wait(signal: AbortSignal): Promise<Welcome | null> {
    const { peers, values } = this.listed;
    while (!signal.aborted) {
      this.reload();
      const round = await askRound(this.node, peers);
      const callers = this.listenDuring(round);
      const next = (await this.objection(round, callers)) ?? this.founder.next(round);
      if (next.kind === "fail") throw new EngineError("BAD_CONFIG", next.reason);
      if (next.kind === "found") {
        this.events.info("cluster founded", { members: peersText(peers) });
        return foundingConfig(this.disksIn(round), values["cluster"]?.["origin"]);
      }
      if (next.kind === "propose") continue;
      const outcome = next.kind === "enter" ? await this.enter(next.via, signal) : next;
      if ("config" in outcome) return outcome;
      this.report.waits(outcome);
      const contacts = { self: this.disk.name, reach: reachIn(round), callers };
      this.isAwaitingStart = !outcome.isMistake && awaitsStart(contacts, { isFirstStart: true });
      await pause(ROUND_MS, signal);
    }
    return null;
  }

  stopListening(): void {
    this.calls?.close();
    this.calls = null;
  }

  /** Listens on the peer port while no member answers. Returns the recent callers. */
  private listenDuring(round: Round): readonly string[] | null {
    if ([...round.values()].some(({ kind }) => kind === "member")) {
      this.stopListening();
      return [];
    }
    this.calls ??= watchCalls(bindable(this.node.listen.peer));
    return this.calls.callers.recent();
  }

  /** Before it proposes a founding, the node looks for signs that its cluster exists. */
  private async objection(
    round: Round,
    callers: readonly string[] | null,
  ): Promise<Waiting | null> {
    const areEmpty = [...round.values()].every(({ kind }) => kind === "empty");
    const isOwn = (said?: Report): boolean =>
      said?.kind === "empty" && said.birth === this.disk.birth;
    if (this.mayFound || !areEmpty || !isOwn(round.get(this.disk.name))) return null;
    const signs = { callers, markedDisk: await markedDiskOf(this.node) };
    const objection = objectionTo(signs, "add that member to --peers, or stop it");
    this.mayFound = objection === null;
    return objection;
  }

  /** A secret that was wrong may have been corrected in its file. */
  private reload(): void {
    try {
      this.node = this.draft();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    }
  }

  private hello(): Hello & Disk {
    return { ...this.disk, ...this.founder.report() };
  }

  private disksIn(round: Round<Hello | Unheard>): Disk[] {
    return [...new Map(round).set(this.disk.name, this.hello()).values()].filter(
      (each) => each.kind === "empty",
    );
  }

  private async enter(via: readonly string[], signal: AbortSignal): Promise<Welcome | Waiting> {
    const { share: _, ...newcomer } = this.disk;
    const entry = { kind: "enter", ...newcomer, votes: this.listed.votes } as const;
    const refusals: EngineError[] = [];
    for (const peer of this.listed.peers.filter(({ name }) => via.includes(name))) {
      if (signal.aborted) break;
      const answer = await askEntry(this.node, peer, entry, signal);
      if (!(answer instanceof EngineError)) {
        this.events.info("admitted to the cluster", { by: peer.name, disk: newcomer.birth });
        return answer;
      }
      refusals.push(answer);
    }
    const [first] = refusals;
    if (first !== undefined && refusals.every(({ code }) => FINAL_CODES.includes(code)))
      throw first;
    const said = [...new Set(refusals.map(({ message }) => message))].join("; ");
    return { kind: "wait", reason: `the members have not admitted it: ${said}`, isMistake: false };
  }
}

/** The config comes last, so an interruption leaves the directory empty. */
async function moveIn(listed: Listed, { config, logSeed, witnessPolicy }: Welcome): Promise<void> {
  const { dir } = listed;
  const text = withValues(config, await ownValues(listed));
  setSeedAside(join(dir, LOG_KEY_FILE));
  if (logSeed !== null) createSeedFile(join(dir, LOG_KEY_FILE), Uint8Array.fromHex(logSeed));
  const policy = (await loadNode(dir, text)).witnessPolicy;
  if (policy !== null && witnessPolicy !== null && !relative(dir, policy).startsWith("..")) {
    await mkdir(dirname(policy), { recursive: true });
    await replaceFile(policy, Uint8Array.fromBase64(witnessPolicy), 0o644);
  }
  await replaceFile(join(dir, CONFIG_FILE), text, 0o600);
}
