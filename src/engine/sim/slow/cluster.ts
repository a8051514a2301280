/**
 * The cluster of a seed of the area `slow`: three whole nodes with the timeouts and sizes of real
 * ones, whose log runs and fails over by itself. The seed decides which nodes have the roles.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, type Prng } from "../../base/prng.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";
import { ScriptedLog } from "../log/scripted.ts";
import { defaultLogRoles, WHOLE_NODE_WIRE } from "../node/cluster.ts";
import { LogAutomation } from "../operations/log-automation.ts";
import { Operations } from "../operations/operations.ts";
import type { ServiceProbe } from "../probes/client.ts";
import { KvProbe } from "../probes/kv.ts";
import { SigningProbe } from "../probes/log.ts";
import { S3Probe } from "../probes/s3.ts";
import { VolumeProbe } from "../probes/volume.ts";
import { S3Sim } from "../s3/simulation.ts";
import { profileNamed } from "../sync/profiles.ts";
import { ScriptedPaxos } from "../sync/scripted.ts";
import { type ScenarioVolume, ScriptedVolumes } from "../volume/scripted.ts";

const NODE_IDS = ["a", "b", "c"] as NodeId[];
const VOLUME_BYTES = 64 * 1_024 * 1_024;

function rotated(rng: Prng): NodeId[] {
  const first = nextBelow(rng, NODE_IDS.length);
  return [...NODE_IDS.slice(first), ...NODE_IDS.slice(0, first)];
}

export class SlowCluster {
  readonly paxos: ScriptedPaxos;
  readonly world: ScriptedPaxos["world"];
  readonly s3: S3Sim;
  readonly volumes: ScriptedVolumes;
  readonly volume: ScenarioVolume;
  readonly log: ScriptedLog;
  /** There is one probe for each service. */
  readonly probes: readonly ServiceProbe[];

  constructor(seed: number, rng: Prng, answer = seed % 2 === 0 ? "window" : "applied") {
    const shape = { ...defaultLogRoles(rotated(rng)), failover: "auto" } as const;
    const paxos = new ScriptedPaxos({
      ...WHOLE_NODE_WIRE,
      seed,
      nodeCount: NODE_IDS.length,
      sync: profileNamed("default", 2_000, "full"),
      primary: shape.primary,
    });
    this.paxos = paxos;
    this.world = paxos.world;
    this.world.trace.recording = false;
    this.s3 = new S3Sim({ paxos, settings: {} });
    this.volumes = new ScriptedVolumes({ paxos, limits: VOLUME_LIMITS });
    this.s3.cluster.begin();
    this.volume = this.volumes.create({
      name: "v",
      sizeBytes: VOLUME_BYTES,
      answer,
      on: rotated(rng),
      exclusive: false,
    });
    this.log = new ScriptedLog(seed, shape, { paxos, checkers: paxos.clients.checkers });
    this.log.begin(0);
    this.world.trace.recording = false;
    const services = { paxos, s3: this.s3.cluster, volumes: this.volumes.cluster, log: this.log };
    new LogAutomation(new Operations(services)).turn(true);
    this.probes = [
      new KvProbe(paxos),
      new SigningProbe(this.log),
      new S3Probe(this.s3, paxos),
      new VolumeProbe(this.volumes, paxos, this.volume),
    ];
  }

  /** Counts the elections, takeovers of the volume and promotions so far. */
  roleChanges(): Readonly<Record<string, number>> {
    const { marks } = this.world.trace;
    return {
      leader: marks.get("paxos.won") ?? 0,
      owner: marks.get("volume.claimed") ?? 0,
      primary: this.log.register()?.epoch ?? 0,
    };
  }
}
