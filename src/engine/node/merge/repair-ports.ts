/**
 * The ports of a log repair on a real node (`merge/repair/ports.ts`): its disk, its links and its
 * clock. A task runs in short slices, so that the node keeps serving.
 */
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { RepairPorts } from "../../merge/repair/ports.ts";
import type { Answer, Request } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import type { Disk } from "../disk/disk.ts";
import type { Connect } from "../driver.ts";
import { Asker } from "../link/asker.ts";
import { pause } from "../os/pause.ts";

/** A piece is read and sent within milliseconds, but it may wait behind a large verification. */
const ASK_MS = 5_000;
const SLICE_MS = 4;
/** Unless it is hurried, a task rests this many times as long as it worked. */
const REST_SHARE = 50;
const REST_MS_MAX = 1_000;

export type PortOptions = {
  readonly node: NodeConfig;
  readonly disk: Disk;
  readonly connect: Connect<Answer, Request>;
  /** Ends the task with NOT_READY. */
  readonly signal: AbortSignal;
  isHurried(): boolean;
};

export function openRepairPorts(options: PortOptions): RepairPorts & Disposable {
  const { node, disk, signal } = options;
  const asker = new Asker(options.connect, { timeoutMs: ASK_MS, signal });
  const mustGoOn = (): void => {
    if (signal.aborted) throw new EngineError("NOT_READY", "this node is stopping");
  };
  const boot = toHex(crypto.getRandomValues(new Uint8Array(16)));
  let sliceMs = performance.now();
  return {
    get config() {
      return { ...node.merge, boot }; // a promotion may change it between two scrubs
    },
    read(look) {
      using snap = disk.keyedSnapshot();
      return look(snap);
    },
    write: (batch) => disk.write({ db: "log", batch }),
    async ask(peer, body) {
      const answer = await asker.ask(peer, body);
      mustGoOn();
      return answer;
    },
    async pause() {
      const workedMs = performance.now() - sliceMs;
      if (workedMs >= SLICE_MS) {
        await pause(options.isHurried() ? 1 : Math.min(REST_SHARE * workedMs, REST_MS_MAX), signal);
        sliceMs = performance.now();
      }
      mustGoOn();
    },
    nowMs: () => Date.now(),
    [Symbol.dispose]: () => asker.close(),
  };
}
