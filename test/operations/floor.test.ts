/** The release floor: its verdicts, and simulated runs in which a peer restarts with other releases. */
import { expect, test } from "bun:test";
import type { Core } from "../../src/engine/base/effects.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { nextBelow } from "../../src/engine/base/prng.ts";
import { immediateTask, spawn, type Task } from "../../src/engine/host/task.ts";
import { validateReply } from "../../src/engine/operations/admin-calls.ts";
import {
  probeRelease,
  RELEASE_PROBE,
  ReleaseFloor,
  refusalOf,
} from "../../src/engine/operations/disguises/release-probe.ts";
import { WELCOME } from "../../src/engine/operations/floor.ts";
import { firstStartAnswer } from "../../src/engine/paxos/cluster/founding.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { SimHost } from "../../src/engine/sim/host/host.ts";
import { DAEMON } from "../../src/engine/sim/world/process.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { World } from "../../src/engine/sim/world/world.ts";
import {
  type Answer,
  answers,
  refused,
  requests,
  type WireRequest,
} from "../../src/engine/wire/messages.ts";

const [a, b] = [nodeId("a"), nodeId("b")];
const block = (...bytes: number[]): Answer => ({
  kind: "chunk.block",
  block: Uint8Array.from(bytes),
});

/** What each kind of peer answers to the probe, and whether it may be sent requests. */
const PEERS: readonly { answer: Answer; isAccepted: boolean }[] = [
  { answer: WELCOME, isAccepted: true },
  { answer: block(9, 9), isAccepted: true }, // 0.10.0
  { answer: firstStartAnswer(null), isAccepted: true },
  { answer: block(8, 8), isAccepted: false }, // 0.9.0
  { answer: block(3), isAccepted: false }, // 0.3.0
  { answer: { kind: "chunk.block", block: null }, isAccepted: false }, // 0.2.0
  { answer: refused("NOT_READY", "the chunk store is not open"), isAccepted: false },
];

/** A node with links to `b`, each of which sends one request once the floor has accepted it. */
class LinkingHost extends SimHost {
  private readonly judged = new Set<() => void>();
  readonly floor = new ReleaseFloor(a, (member) => this.probe(member));

  *link(): Task {
    const link = this.floor.opened(b);
    this.judged.add(link);
    const refusal = refusalOf(b, yield* this.floor.verdictOn(b));
    if (!this.judged.has(link)) return;
    if (refusal === null) yield* this.call(b, { kind: "paxos.trim" });
    else this.close(link);
  }

  protected start(): void {}

  protected serve(): boolean {
    return false;
  }

  protected override lost(): void {
    for (const link of this.judged) this.close(link);
  }

  private close(link: () => void): void {
    if (this.judged.delete(link)) link();
  }

  private probe(member: NodeId) {
    return probeRelease((request) => this.callOnce(member, request));
  }

  /** Only a peer that answers with a welcome knows the greeting. Any other closes the link. */
  private *callOnce(member: NodeId, request: WireRequest): Task<Answer | EngineError> {
    const answer = yield* this.call(member, request);
    const isLost = request.kind === "link.greeting" && answer.kind !== "link.welcome";
    return isLost ? new EngineError("UNAVAILABLE", "the connection was lost") : answer;
  }
}

const wire = {
  encodeRequest: (body: WireRequest) => requests.encode(body),
  decodeRequest: (raw: Uint8Array) => requests.decode(raw),
  encodeAnswer: (body: Answer) => answers.encode(body),
  decodeAnswer: (raw: Uint8Array) => answers.decode(raw),
};

test("a simulated peer gets requests exactly while it runs an accepted release", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const world = new World<WireRequest, Answer>({ seed, wire });
    let [peer, servedCount] = [PEERS[0]!, 0];
    const answering: Core<WireRequest, Answer, WireRequest, Answer> = {
      name: DAEMON,
      step(event) {
        if (event.kind !== "request") return [];
        if (event.body.kind === "paxos.trim") servedCount++;
        return [{ kind: "answer", id: event.id, body: peer.answer }];
      },
    };
    const host = new LinkingHost("volume", {
      self: a,
      inner: { name: "replica", step: () => [] },
      files: new SimFiles(),
      rng: world.rng,
      members: () => [a, b],
      monotonicMs: () => world.nowMs,
      isDiskPaused: () => false,
    });
    world.addNode(a, { daemon: () => host });
    world.addNode(b, { daemon: () => answering });
    world.startNode(a);
    for (let start = 0; start < 12; start++) {
      [peer, servedCount] = [PEERS[nextBelow(world.rng, PEERS.length)]!, 0];
      world.startNode(b);
      const linkCount = 1 + nextBelow(world.rng, 4);
      for (let link = 0; link < linkCount; link++) {
        const timer = host.plan("link", () => void spawn(host.link()));
        world.inject(world.running(a, DAEMON)!, { kind: "timer", timer }, "the test");
        runFor(world, nextBelow(world.rng, 4));
      }
      runFor(world, 1_000);
      expect(servedCount, `seed ${seed}`).toBe(peer.isAccepted ? linkCount : 0);
      world.killByName(b, DAEMON, "all");
      runFor(world, 1_000);
    }
  }
});

test("a silent member is down, and one that has told its release is not asked", () => {
  let probeCount = 0;
  const floor = new ReleaseFloor(a, () =>
    probeRelease(() => {
      probeCount++;
      return immediateTask(() => new EngineError("TIMEOUT", "no answer"));
    }),
  );
  floor.opened(b);
  expect(refusalOf(b, floor.verdictOn(b).result())?.code).toBe("UNAVAILABLE");
  floor.learn(b, "previous");
  expect([floor.verdictOn(b).result(), probeCount]).toEqual(["previous", 1]);
});

test("only a member that loses the link at a greeting is sent the probe of 0.10.0", () => {
  const lost = new EngineError("UNAVAILABLE", "the connection was lost");
  const probe = (...replies: (Answer | EngineError)[]) => {
    const sent: WireRequest[] = [];
    const task = probeRelease((request) => immediateTask(() => replies[sent.push(request) - 1]!));
    return [spawn(task).result(), sent.includes(RELEASE_PROBE)];
  };
  expect(probe(WELCOME)).toEqual(["current", false]);
  expect(probe(refused("OLD_RELEASE", "this node is too old"))).toEqual(["current", false]);
  expect(probe(lost, block(9, 9))).toEqual(["previous", true]);
  expect(probe(lost, block(0, 10))).toEqual(["current", true]);
});

test("a command refuses the status of an older node, and names the step", () => {
  const read = (version: string) => () =>
    validateReply("x", "GET /status", {}, { id: "c", version: `cairn ${version} (a, b)` });
  expect(read("0.9.0")).toThrow(
    "c runs 0.9.0 or older: upgrade every node to 0.10.0 first, or stop all nodes and upgrade them together",
  );
  for (const version of ["0.0.0", "0.10.0", "0.11.0", "1.0.0"]) expect(read(version)).not.toThrow();
});
