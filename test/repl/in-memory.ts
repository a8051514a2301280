/** A session with files in memory, whose commands a test can interrupt. */
import { EngineError } from "../../src/engine/base/errors.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { type CommandMonitor, Scenario } from "../../src/engine/debugger/scenario/script.ts";

export class InMemory {
  readonly files = new Map<string, string>();
  private pollsLeft = Number.POSITIVE_INFINITY;
  readonly scenario = new Scenario(areas, {
    keepsCheckpoints: true,
    page: { script: "", styles: "" },
    files: {
      isFile: (path) => this.files.has(path),
      read: (path) => this.read(path),
      write: (path, text) => this.files.set(path, text),
    },
    watch: () => this.watch(),
  });

  constructor(line?: string) {
    if (line !== undefined) this.say(line);
  }

  say(line: string): string[] {
    return this.scenario.answer(parseCalls(line));
  }

  /** Presses Ctrl-C at the n-th poll. */
  interrupt(line: string, pollCount: number): string[] {
    this.pollsLeft = pollCount;
    const answer = this.say(line);
    this.pollsLeft = Number.POSITIVE_INFINITY;
    return answer;
  }

  /** Equal for two sessions in the same state. */
  get state(): string {
    return [this.scenario.open?.world.trace.hash, ...this.say("status; queue; events 5")].join(
      "\n",
    );
  }

  private read(path: string): string {
    const text = this.files.get(path);
    if (text === undefined) throw new EngineError("NOT_FOUND", `cannot read ${path}`);
    return text;
  }

  private watch(): CommandMonitor {
    const watch = {
      stop: null as CommandMonitor["stop"],
      shouldStop: (): boolean => {
        if (--this.pollsLeft <= 0) watch.stop = { kind: "user" };
        return watch.stop !== null;
      },
      [Symbol.dispose]: () => {},
    };
    return watch;
  }
}
