/**
 * A machine that stages a claimed volume as the CSI plugin does: assign, attach, format if the volume is
 * new, flush, `formatted`, use. Its plugin may crash before each step, and then starts over from its
 * record. It is never told that it was given up, and writes on through any node whatever the errors.
 * An operator's machine takes the same steps by hand, and asks nobody whose volume it is.
 */
import { EngineError } from "../../base/errors.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { CsiError } from "../../csi/errors.ts";
import {
  ATTACHMENT_DIGITS,
  holdingMachine,
  newAttachment,
  type Site,
} from "../../csi/ownership.ts";
import type { AssignmentCommand } from "../../volume/assignment/commit.ts";
import { type CommittedStatus, changeAssignment } from "../../volume/assignment/operator.ts";
import { claimStatus, mayFormat } from "../../volume/assignment/rules.ts";
import { DATA, type VolumeMap } from "../../wire/volume-messages.ts";
import { AttachedClient, connectionIdOf } from "../volume/attached.ts";
import { ClientHistory } from "../volume/client-history.ts";
import type { VolumeCluster } from "../volume/cluster.ts";
import { type Io, type IoRequest, sectorsOf } from "../volume/connection.ts";
import { PodDevice } from "./device.ts";
import { type AssignmentLedger, FORMAT_BLOCKS, type Inheritance, USED } from "./ledger.ts";

const STEP_MS = 4_000;
const OPEN_MAX = 8;

export type MachineOptions = {
  readonly cluster: VolumeCluster;
  readonly rng: Prng;
  readonly map: VolumeMap;
  readonly ledger: AssignmentLedger;
};

export type MachineRole = {
  readonly name: string;
  /** The machine's Kubernetes, or null for an operator's machine. */
  readonly site: Site | null;
  /** Whether its pod has a device of `volume attach`, in place of connections that it opens again itself. */
  readonly hasDevice: boolean;
};

/** The plugin's work. It yields each condition that it waits for. */
type Steps<T = void> = Generator<() => boolean, T, void>;

/** What the machine keeps of a volume until it unstages it or reboots. */
type StagingRecord = {
  readonly identity: string;
  readonly expected: string | null;
  readonly inheritance: Inheritance;
  isMounted: boolean;
};

export class StagingMachine {
  /** The chance that the plugin crashes before each step. */
  crashChance = 0;
  readonly role: MachineRole;
  private readonly options: MachineOptions;
  /** A history that judges nothing, since the ledger does. */
  private readonly history = new ClientHistory(() => {});
  private record: StagingRecord | null = null;
  private client: AttachedClient | null = null;
  private plugin: { readonly steps: Steps; isReady: () => boolean } | null = null;
  private device: PodDevice | null = null;
  private generation = 0;

  constructor(role: MachineRole, options: MachineOptions) {
    this.role = role;
    this.options = options;
  }

  get isBusy(): boolean {
    return this.plugin !== null;
  }

  get hasRecord(): boolean {
    return this.record !== null;
  }

  get isMounted(): boolean {
    return this.record?.isMounted === true;
  }

  /** Stages the volume, or finishes doing so. */
  stage(): void {
    this.record ??= this.newRecord();
    if (this.record !== null) this.run(this.staging(this.record));
  }

  unstage(): void {
    if (this.record !== null) this.run(this.unstaging(this.record));
  }

  /** Cuts the power. The machine forgets its record, and its close reaches nobody. */
  reboot(): void {
    this.detach("silent");
    this.record = null;
    this.plugin = null;
  }

  /** Gives the connection up. What it has sent stays in the node's socket. */
  disconnect(how: "closed" | "silent"): void {
    this.client?.giveUp(how);
    this.client = null;
    this.device?.cut();
  }

  /** The pod sends a request, if the volume is mounted. */
  use(): void {
    const { rng, ledger } = this.options;
    const { record } = this;
    if (record?.isMounted !== true) return;
    const client = this.connected(record);
    if (client.open.size >= OPEN_MAX) return;
    const roll = nextBelow(rng, 10);
    if (roll === 0) client.submit({ kind: "flush" });
    else if (roll < 3) this.read(record);
    else {
      ledger.hasUserData = true;
      client.submit(
        this.writeOf(record, FORMAT_BLOCKS + nextBelow(rng, USED.count - FORMAT_BLOCKS)),
      );
    }
  }

  /** Lets the plugin go on as far as it can. */
  step(): void {
    this.device?.step();
    while (this.plugin?.isReady() === true) {
      const { plugin } = this;
      const next = nextChance(this.options.rng, this.crashChance) ? null : plugin.steps.next();
      if (next === null || next.done === true) this.plugin = null;
      else plugin.isReady = next.value;
    }
  }

  /** Begins to take the volume from whoever some node thinks has it. Returns null if the driver's rules forbid that. */
  private newRecord(): StagingRecord | null {
    const { cluster, rng, map, ledger } = this.options;
    const { name, site } = this.role;
    const known = claimStatus(
      cluster.nodeOf(pickRandom(rng, cluster.nodeIds))?.mapOf(map.id) ?? map,
    );
    try {
      if (site !== null)
        holdingMachine({ ...known, name: map.name, state: "ok", clients: [] }, site);
    } catch (error) {
      if (error instanceof CsiError) return null;
      throw error;
    }
    const identity = ledger.newIdentity(site?.name ?? null, (number) =>
      site === null
        ? `repair-${name}-${number}`
        : newAttachment(site, String(number).padStart(ATTACHMENT_DIGITS, "0")),
    );
    const expected = known.assignment?.attachment ?? null;
    return { identity, expected, inheritance: ledger.inheritanceFrom(expected), isMounted: false };
  }

  private detach(how: "closed" | "silent"): void {
    this.device?.end(how);
    this.device = null;
    this.disconnect(how);
  }

  private run(steps: Steps): void {
    this.plugin ??= { steps, isReady: () => true };
    this.step();
  }

  private *staging(record: StagingRecord): Steps {
    const { ledger } = this.options;
    const { identity: attachment, expected } = record;
    const hadUserData = ledger.hasUserData;
    const machine = this.role.name;
    const answer = yield* this.ask({ kind: "assign", expected, attachment, machine });
    if (answer === "refused" && !record.isMounted) this.reboot();
    if (typeof answer === "string") return;
    ledger.took(attachment, expected);
    if (mayFormat(answer, attachment)) {
      if (hadUserData) ledger.report(`V22 ${attachment} formats a volume that has a user's data`);
      const client = this.connected(record);
      for (let block = 0; block < FORMAT_BLOCKS; block++)
        if (!(yield* this.succeeds(client.submit(this.writeOf(record, block))))) return;
      if (!(yield* this.succeeds(client.submit({ kind: "flush" })))) return;
      if (typeof (yield* this.ask({ kind: "formatted", attachment })) === "string") return;
    }
    if (yield* this.succeeds(this.read(record))) record.isMounted = true;
  }

  private *unstaging(record: StagingRecord): Steps {
    const { identity } = record;
    const wasMounted = record.isMounted;
    record.isMounted = false;
    if (wasMounted) yield* this.succeeds(this.connected(record).submit({ kind: "flush" }));
    this.detach("closed");
    // Without a mount, the assignment that this clears may still be on its way.
    const command = {
      kind: "assign",
      expected: identity,
      attachment: null,
      machine: null,
    } as const;
    if ((yield* this.ask(command, wasMounted)) !== "unknown") this.record = null;
  }

  /** Sends a command to any node. Its answer counts even if the plugin has crashed by then. */
  private *ask(
    command: AssignmentCommand,
    wasAssigned = true,
  ): Steps<CommittedStatus | "refused" | "unknown"> {
    const { cluster, rng, map, ledger } = this.options;
    const displaced = command.kind === "assign" && wasAssigned ? command.expected : null;
    const ends = cluster.begin(pickRandom(rng, cluster.nodeIds), function* (node) {
      const answer = yield* changeAssignment(node, map.name, command, STEP_MS);
      if (displaced !== null) ledger.bar(displaced, answer.epoch);
      return answer;
    });
    yield this.untilTimeout(() => ends.length > 0);
    const [end] = ends;
    if (end instanceof EngineError) return end.code === "VOLUME_ASSIGNED" ? "refused" : "unknown";
    return end?.value ?? "unknown";
  }

  private *succeeds(io: Io): Steps<boolean> {
    const { client } = this;
    yield this.untilTimeout(() => io.outcome !== null || client?.isAlive === false);
    if (io.outcome === null) this.disconnect("silent");
    return io.outcome?.error === null;
  }

  private untilTimeout(isOver: () => boolean): () => boolean {
    const { world } = this.options.cluster;
    const untilMs = world.nowMs + STEP_MS;
    return () => isOver() || world.nowMs >= untilMs;
  }

  private read(record: StagingRecord): Io {
    const { ledger } = this.options;
    const io = this.connected(record).submit({ kind: "read", range: USED });
    io.onEnd = () => {
      const data = io.outcome?.data;
      if (data === undefined) return;
      ledger.read(record.inheritance, data);
      if (this.role.hasDevice) ledger.readOnDevice(record.identity, data);
    };
    return io;
  }

  private writeOf({ identity }: StagingRecord, block: number): IoRequest {
    const sectors = sectorsOf({ first: block, count: 1 });
    const value = this.options.ledger.newValue(identity);
    return { kind: "write", content: DATA, sectors, value, isFua: false };
  }

  private connected({ identity }: StagingRecord): AttachedClient | PodDevice {
    const { cluster, rng, map } = this.options;
    if (this.role.hasDevice) {
      this.device ??= new PodDevice(identity, this.options);
      return this.device;
    }
    if (this.client?.isAlive === true && !this.client.hasFailed) return this.client;
    this.disconnect("silent");
    this.client = new AttachedClient({
      id: connectionIdOf(identity, ++this.generation),
      // As behind a proxy, different machines may have one address.
      host: pickRandom(rng, [this.role.name, "proxy"]),
      cluster,
      history: this.history,
      map,
      node: pickRandom(rng, cluster.nodeIds),
      keepsAnswered: () => false,
    });
    return this.client;
  }
}
