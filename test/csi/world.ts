/** The CSI driver's decisions over a fake cluster and two fake machines, in virtual time. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { EngineError } from "../../src/engine/base/errors.ts";
import type { CsiCluster } from "../../src/engine/csi/cluster.ts";
import { type ControllerDeps, controllerHandlers } from "../../src/engine/csi/controller.ts";
import type { CsiError } from "../../src/engine/csi/errors.ts";
import {
  type FetchObject,
  kubernetesApiOver,
  type ObjectReply,
} from "../../src/engine/csi/kubernetes.ts";
import {
  answerCsiCall,
  type CsiHandlers,
  type CsiMethod,
  csiMethodOf,
  decodeCsiMessage,
} from "../../src/engine/csi/messages.ts";
import { CsiNode } from "../../src/engine/csi/node.ts";
import { ATTACHMENT_DIGITS } from "../../src/engine/csi/ownership.ts";
import type { RetryDeps } from "../../src/engine/csi/retry.ts";
import { FakeCluster, type Json } from "./fake-cluster.ts";
import { FakeMachine, type Step } from "./fake-machine.ts";
import { deleted, FakeLease, FILE_SYSTEM, nodeObject, shown } from "./requests.ts";

export const FAULTS = ["error before", "error after", "kill before", "kill after"] as const;
export type Fault = (typeof FAULTS)[number];
export type Place = "controller" | "m1" | "m2";
export type Reply = Json & { readonly code: string; readonly message?: string };

type Plugin = {
  readonly handlers: CsiHandlers;
  readonly deps: ControllerDeps & RetryDeps;
  readonly node: CsiNode | null;
  readonly killed: Promise<Reply>;
  readonly kill: () => void;
};

const NEVER = new Promise<never>(() => {});

/** The request to stage, publish or undo either, with the paths that the kubelet would choose. */
export const use = (volumeId: string, capability: object = FILE_SYSTEM, more = {}): Json => ({
  ...{ volumeId, capability },
  ...{ stagingPath: `/stage/${volumeId}`, path: `/pod/${volumeId}` },
  ...more,
});

export class CsiWorld {
  readonly cluster: FakeCluster;
  readonly machines: Record<"m1" | "m2", FakeMachine>;
  /** What the API server says about any Node. */
  nodeReply: (name: string) => ObjectReply | null = shown(nodeObject("True"));
  readonly persistentVolumes = new Map<string, object>();
  lease = new FakeLease();
  /** Chooses the fault of each step. */
  faultAt: (step: string) => Fault | null = () => null;
  /** The UID of kube-system, and the digest of the authority. A plugin keeps those of its start. */
  site = "site1";
  authority = "0123abcd";
  private readonly plugins = new Map<Place, Plugin>();
  private timers: { readonly atMs: number; readonly fire: () => void }[] = [];
  private nowMs = 0;
  private drawCount = 0;

  /** Another world on the same cluster is a second Kubernetes. */
  constructor(cluster = new FakeCluster()) {
    this.cluster = cluster;
    this.machines = { m1: new FakeMachine(cluster), m2: new FakeMachine(cluster) };
  }

  get harm(): string[] {
    return Object.values(this.machines).flatMap(({ harm }) => harm);
  }

  /** Sends one call through the codec. Its code is "KILLED" if the plugin died meanwhile. */
  async call(place: Place, method: CsiMethod, fields: object): Promise<Reply> {
    const { handlers, killed } = await this.plugin(place);
    const { path, request, response } = csiMethodOf(method);
    const answer = answerCsiCall(handlers, path, request.encode(fields).finish()).then(
      (bytes): Reply => ({ ...decodeCsiMessage(response, bytes), code: "OK" }),
      ({ code, message }: CsiError): Reply => ({ code, message }),
    );
    return await this.run(Promise.race([answer, killed]));
  }

  /** Repeats a call as Kubernetes does, until it succeeds. Throws at a code that would end those tries. */
  async ok(place: Place, method: CsiMethod, fields: object): Promise<Reply> {
    for (let tries = 0; tries < 200; tries++) {
      const reply = await this.call(place, method, fields);
      if (reply.code === "OK") return reply;
      if (!["KILLED", "UNAVAILABLE", "ABORTED", "INTERNAL"].includes(reply.code))
        throw new Error(`${method}: ${reply.code}: ${reply.message}`);
    }
    throw new Error(`${method} never succeeds`);
  }

  async mount(place: Place, request: Json): Promise<void> {
    await this.ok(place, "NodeStageVolume", request);
    await this.ok(place, "NodePublishVolume", request);
  }

  async unmount(place: Place, request: Json): Promise<void> {
    await this.ok(place, "NodeUnpublishVolume", request);
    await this.ok(place, "NodeUnstageVolume", { ...request, path: request["stagingPath"] });
  }

  kill(place: Place): void {
    this.plugins.get(place)?.kill();
  }

  /** Returns the running plugin. A new one first resumes its records. */
  async plugin(place: Place): Promise<Plugin> {
    const running = this.plugins.get(place);
    if (running !== undefined) return running;
    const started = this.startPlugin(place);
    this.plugins.set(place, started);
    await started.node?.resume();
    return started;
  }

  /** Lets virtual time pass until `work` is done. */
  async run<T>(work: Promise<T>): Promise<T> {
    const waiting = Symbol();
    for (;;) {
      const result = await Promise.race([work, nextTurn(waiting)]);
      if (result !== waiting) return result as T;
      const next = this.timers.sort((a, b) => a.atMs - b.atMs).shift();
      if (next === undefined) throw new Error("a call waits for nothing");
      this.nowMs = next.atMs;
      next.fire();
    }
  }

  readonly sleep = (ms: number, signal?: AbortSignal): Promise<void> =>
    new Promise((fire) => {
      const timer = { atMs: this.nowMs + ms, fire };
      this.timers.push(timer);
      signal?.addEventListener("abort", () => {
        this.timers = this.timers.filter((each) => each !== timer);
        fire();
      });
    });

  private startPlugin(place: Place): Plugin {
    const { promise: killed, resolve } = Promise.withResolvers<Reply>();
    const machine = place === "controller" ? null : this.machines[place];
    let isKilled = false;
    const kill = (): void => {
      isKilled = true;
      this.plugins.delete(place);
      machine?.processes.clear();
      resolve({ code: "KILLED" });
    };
    const step: Step = async (name, effect) => {
      if (isKilled) return NEVER;
      const fault = this.faultAt(name);
      if (fault === null) return effect();
      if (fault.endsWith("after")) effect();
      if (fault.startsWith("error"))
        throw new EngineError(name.includes("/volumes") ? "TIMEOUT" : "VOLUME_DEVICE", name);
      kill();
      return NEVER;
    };
    const request = (route: string, args: Json) =>
      step(route, () => this.cluster.answer(route, args));
    const fetchObject: FetchObject = async (kind, name, replacement) => {
      if (kind === "leases") return step("lease", () => this.lease.answer(name, replacement));
      if (kind === "nodes") return this.nodeReply(name);
      if (kind === "namespaces")
        return { status: 200, body: { metadata: { name, uid: this.site } } };
      const found = this.persistentVolumes.get(name);
      return (found ? shown(found) : deleted)(name);
    };
    const kubernetes = kubernetesApiOver(fetchObject, this.authority);
    const deps = {
      cluster: { request } as CsiCluster,
      kubernetes,
      sleep: this.sleep,
      logLine() {},
    };
    if (machine === null)
      return { handlers: controllerHandlers(deps), deps, node: null, killed, kill };
    const node = new CsiNode({
      ...{ ...deps, machine: place },
      records: machine.recordsFor(step),
      devices: machine.devicesFor(step),
      mounts: machine.mountsFor(step),
      randomText: () => String(this.drawCount++).padStart(ATTACHMENT_DIGITS, "0"),
    });
    return { handlers: node.handlers, deps, node, killed, kill };
  }
}
