/** A witness on a simulated disk, whose storage steps run one at a time. */

import { lenientText } from "../../../src/engine/base/bytes.ts";
import type { EngineError } from "../../../src/engine/base/errors.ts";
import { type Future, spawn, type Task } from "../../../src/engine/host/task.ts";
import type { LogKey } from "../../../src/engine/log/format/log-key.ts";
import { type LogWitness, openWitness } from "../../../src/engine/log/witness/witness.ts";
import { SimFiles } from "../../../src/engine/sim/host/files.ts";
import { seedOf } from "../format/note-vectors.ts";
import { LOG } from "./histories.ts";

export class Machine {
  readonly files = new SimFiles();
  readonly notes: string[] = [];
  /** The storage steps that have begun. */
  readonly steps: (() => void)[] = [];
  stepCount = 0;
  key: Uint8Array | null = null;
  halted: EngineError | null = null;
  timeMs = 1_700_000_000_000;
  private keyCount = 0;

  constructor() {
    this.files.process = {
      later: (_name, _ms, work) => void this.steps.push(work),
      halt: (error) => {
        this.halted = error;
      },
    };
  }

  /** Kills the last process, and begins to start another. */
  start(logs: readonly LogKey[] = [LOG], name?: string): Future<LogWitness> {
    this.steps.length = 0;
    this.halted = null;
    const ports = {
      files: this.files,
      dir: "w",
      logs,
      readKey: () => this.key,
      newSeed: () => seedOf(100 + this.keyCount++),
      storeKey: (seed: Uint8Array) => {
        this.key = seed;
      },
      timeMs: () => this.timeMs,
      logLine: (text: string) => void this.notes.push(text),
    };
    return spawn(openWitness(ports, name));
  }

  step(): void {
    this.stepCount++;
    this.steps.shift()?.();
  }

  finish<T>(future: Future<T>): T {
    while (this.steps.length > 0) this.step();
    return future.result();
  }

  open(logs?: readonly LogKey[], name?: string): LogWitness {
    return this.finish(this.start(logs, name));
  }

  run<T>(task: Task<T>): T {
    return this.finish(spawn(task));
  }

  read(file: string): string {
    const bytes = new Uint8Array(this.files.size(file));
    this.files.readNow(file, 0, bytes, 0, bytes.length);
    return lenientText(bytes);
  }
}
