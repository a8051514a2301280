/**
 * Keeps a long command under the user's control: Ctrl-C, a progress line, and `--timeout`. A
 * simulated world runs without yielding to the event loop, so it polls between events, and the poll
 * reads the terminal itself. Other keys typed meanwhile go back to stdin when the command ends.
 */
import { closeSync, constants, openSync, readSync, writeSync } from "node:fs";
import { concatBytes } from "../engine/base/bytes.ts";
import type { CommandMonitor } from "../engine/debugger/scenario/script.ts";
import { setTerminalModes, suspend } from "./keyboard.ts";

/** The interval for polling the terminal. Shorter commands never touch it. */
const POLL_MS = 50;
const PROGRESS_AFTER_MS = 500;
const PROGRESS_EVERY_MS = 200;
/** The limit on type-ahead. Further keys are dropped, but still searched for Ctrl-C. */
const TYPED_BYTES_MAX = 1_024 * 1_024;
const CTRL_C = 3;
const CTRL_Z = 26;
const ERASE_LINE = "\r\x1b[K";
const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"] as const;

export type ControlOptions = {
  /** Whether stdin is a terminal that the REPL reads keys from. */
  readonly isInteractive: boolean;
  /** The timeout of each command, or null for no limit. */
  readonly timeoutMs: number | null;
  onTimeout(): void;
};

export class CommandWatch implements CommandMonitor {
  stop: CommandMonitor["stop"] = null;
  private readonly options: ControlOptions;
  private readonly startMs = performance.now();
  private pollAtMs: number;
  private drawAtMs = PROGRESS_AFTER_MS;
  /** Restores the signal handlers and closes the terminal descriptor that the first poll took over. */
  private cleanup: DisposableStack | null = null;
  private keyboard: number | null = null;
  private typed: Uint8Array = new Uint8Array();

  constructor(options: ControlOptions) {
    this.options = options;
    this.pollAtMs = Math.min(POLL_MS, options.timeoutMs ?? POLL_MS);
  }

  shouldStop(progress: () => string): boolean {
    const elapsedMs = performance.now() - this.startMs;
    if (this.stop !== null || elapsedMs < this.pollAtMs) return this.stop !== null;
    this.pollAtMs = elapsedMs + POLL_MS;
    this.cleanup ??= this.takeOver();
    const { timeoutMs } = this.options;
    if (this.readKeys()) this.stop = { kind: "user" };
    else if (timeoutMs !== null && elapsedMs >= timeoutMs) {
      this.stop = { kind: "timeout", afterMs: timeoutMs };
      this.options.onTimeout();
    } else if (elapsedMs >= this.drawAtMs) {
      this.drawAtMs = elapsedMs + PROGRESS_EVERY_MS;
      draw(`${Math.floor(elapsedMs / 1_000)}s: ${progress()} (Ctrl-C stops)`);
    }
    return this.stop !== null;
  }

  [Symbol.dispose](): void {
    if (this.drawAtMs > PROGRESS_AFTER_MS) draw("");
    this.cleanup?.dispose();
    const typed = new TextDecoder().decode(this.typed);
    if (typed !== "") setImmediate(() => process.stdin.emit("data", typed));
  }

  private takeOver(): DisposableStack {
    const cleanup = new DisposableStack();
    // No handler can run before the command ends, so a signal gets its default action meanwhile.
    for (const signal of SIGNALS) {
      const handlers = process.listeners(signal);
      process.removeAllListeners(signal);
      cleanup.defer(() => {
        for (const handler of handlers) process.on(signal, handler);
      });
    }
    const keyboard = this.options.isInteractive ? openKeyboard() : null;
    if (keyboard !== null) this.keyboard = cleanup.adopt(keyboard, closeSync);
    return cleanup;
  }

  /** Whether Ctrl-C was pressed. As in a shell, it discards what was typed before it. */
  private readKeys(): boolean {
    if (this.keyboard === null) return false;
    const buffer = new Uint8Array(4_096);
    let keys: Uint8Array;
    try {
      keys = buffer.subarray(0, readSync(this.keyboard, buffer));
    } catch {
      return false; // no key is waiting
    }
    if (keys.includes(CTRL_Z)) {
      keys = keys.filter((key) => key !== CTRL_Z);
      suspend();
      setTerminalModes(true);
    }
    const at = keys.lastIndexOf(CTRL_C);
    if (at >= 0) this.typed = keys.subarray(at + 1);
    else if (this.typed.length < TYPED_BYTES_MAX) this.typed = concatBytes(this.typed, keys);
    return at >= 0;
  }
}

/** A second, non-blocking descriptor of the terminal. Only Linux can reopen stdin. */
function openKeyboard(): number | null {
  for (const path of ["/proc/self/fd/0", "/dev/tty"]) {
    try {
      return openSync(path, constants.O_RDONLY | constants.O_NONBLOCK | constants.O_NOCTTY);
    } catch {
      // This path cannot be opened, so try the next.
    }
  }
  return null;
}

function draw(line: string): void {
  const { isTTY, columns, fd } = process.stderr;
  if (isTTY !== true || process.env["TERM"] === "dumb") return;
  try {
    writeSync(fd, `${ERASE_LINE}${line.slice(0, (columns || 80) - 1)}`);
  } catch {
    // A terminal that takes no output is no reason to stop the command.
  }
}
