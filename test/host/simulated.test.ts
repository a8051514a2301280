/** The simulated host, in a world of three nodes. */
import type { Core } from "../../src/engine/base/effects.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { spawn } from "../../src/engine/host/task.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { SimHost } from "../../src/engine/sim/host/host.ts";
import { DAEMON } from "../../src/engine/sim/world/process.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { World } from "../../src/engine/sim/world/world.ts";
import {
  type Answer,
  answers,
  requests,
  type WireRequest,
} from "../../src/engine/wire/messages.ts";
import { echo, type HostBench, hostContract } from "../contract/host.ts";

class BareHost extends SimHost {
  protected start(): void {}

  protected serve(): boolean {
    return false;
  }
}

const echoing = (who: string): Core<WireRequest, Answer, WireRequest, Answer> => ({
  name: who,
  step: (event) =>
    event.kind === "request" ? [{ kind: "answer", id: event.id, body: echo(who, event.body) }] : [],
});

const wire = {
  encodeRequest: (body: WireRequest) => requests.encode(body),
  decodeRequest: (raw: Uint8Array) => requests.decode(raw),
  encodeAnswer: (body: Answer) => answers.encode(body),
  decodeAnswer: (raw: Uint8Array) => answers.decode(raw),
};

hostContract("simulated host", async (): Promise<HostBench> => {
  const world = new World<WireRequest, Answer>({ seed: 1, wire });
  const [a, b, c] = [nodeId("a"), nodeId("b"), nodeId("c")];
  const files = new SimFiles();
  let host: BareHost;
  const start = (): BareHost => {
    host = new BareHost("volume", {
      self: a,
      inner: echoing("replica"),
      files,
      rng: world.rng,
      members: () => [a, b, c],
      monotonicMs: () => world.nowMs,
      isDiskPaused: () => false,
    });
    return host;
  };
  world.addNode(a, { daemon: start });
  for (const id of [b, c]) world.addNode(id, { daemon: () => echoing(id) });
  for (const id of [a, b]) world.startNode(id);
  return {
    async run(task) {
      const process = world.running(a, DAEMON)!;
      let running: ReturnType<typeof spawn> | undefined;
      const timer = host.plan("test", () => {
        running = spawn(task(host));
      });
      world.inject(process, { kind: "timer", timer }, "the test");
      runFor(world, 120_000, () => running?.isDone === true);
      if (process.end?.kind === "halted") return `halted: ${process.end.code}`;
      return running!.result() as string;
    },
    restart() {
      world.killByName(a, DAEMON, "all");
      world.startNode(a);
    },
    failSync() {
      files.failsNextSync = true;
    },
    async [Symbol.asyncDispose]() {},
  };
});
