/**
 * The terminal while the prompt has it: raw mode, bracketed paste, and giving both back to the shell
 * for Ctrl-Z, or to a command that needs the terminal.
 */
import type { Key } from "node:readline";

const BRACKETED_PASTE = { on: "\x1b[?2004h", off: "\x1b[?2004l" };
/**
 * The delay before raw mode is restored after SIGCONT. Restoring it stops a background job again, so
 * the signal from a shell's `kill`, which also sends SIGCONT, must get time to end the process.
 */
const RETAKE_AFTER_MS = 100;
/** These signals would end the process with the terminal still in raw mode. */
const FATAL_SIGNALS = ["SIGHUP", "SIGQUIT"] as const;

export type Keystroke = { readonly text: string | undefined; readonly key: Key };

export const isControl = ({ key }: Keystroke, letter: string): boolean =>
  key.ctrl === true && key.name === letter;

type Hooks = {
  take(stroke: Keystroke): void;
  /** The screen may have changed, so the prompt must be drawn again. */
  redraw(): void;
  end(): void;
};

export class Keyboard implements Disposable {
  private readonly hooks: Hooks;
  /** Keystrokes queued while a command has the terminal. Null while the prompt has it. */
  private typedAhead: Keystroke[] | null = null;
  private retaking: Timer | undefined;

  constructor(hooks: Hooks) {
    this.hooks = hooks;
    process.stdin.on("keypress", this.onKey).on("end", hooks.end).on("error", hooks.end);
    process.on("SIGCONT", this.onContinue).on("exit", releaseTerminal);
    for (const signal of FATAL_SIGNALS) process.on(signal, dieOf);
    takeTerminal();
  }

  /** Leaves the terminal to a command, as a shell does. */
  async lend(job: () => Promise<void>): Promise<void> {
    const typedAhead: Keystroke[] = [];
    this.typedAhead = typedAhead;
    releaseTerminal();
    await job();
    // A row of spaces wraps only if the command's output ended mid-line, so the prompt does not
    // overwrite it.
    process.stdout.write(`${" ".repeat(process.stdout.columns)}\r`);
    this.typedAhead = null;
    takeTerminal();
    this.hooks.redraw();
    for (const { text, key } of typedAhead) this.onKey(text, key);
  }

  [Symbol.dispose](): void {
    clearTimeout(this.retaking);
    for (const signal of FATAL_SIGNALS) process.off(signal, dieOf);
    process.stdin.off("keypress", this.onKey);
    process.off("SIGCONT", this.onContinue).off("exit", releaseTerminal);
    releaseTerminal();
  }

  private readonly onKey = (text: string | undefined, key: Key): void => {
    const stroke = { text, key };
    if (this.typedAhead !== null) this.typedAhead.push(stroke);
    else if (isControl(stroke, "z")) {
      suspend();
      this.onContinue();
    } else this.hooks.take(stroke);
  };

  /** Restores raw mode after SIGCONT, since the shell resets the terminal while this process is stopped. */
  private readonly onContinue = (): void => {
    clearTimeout(this.retaking);
    this.retaking = setTimeout(() => {
      if (this.typedAhead !== null) return;
      setTerminalModes(false);
      setTerminalModes(true);
      this.hooks.redraw();
    }, RETAKE_AFTER_MS);
  };
}

/**
 * Suspends the process group with SIGTSTP, as Ctrl-Z does outside raw mode. Without a shell that could
 * continue it, the kernel ignores the signal.
 */
export function suspend(): void {
  setTerminalModes(false);
  // Remove the SIGTERM handlers meanwhile: their exit resets the terminal, which would stop a
  // background job.
  const handlers = process.listeners("SIGTERM");
  process.removeAllListeners("SIGTERM");
  process.kill(0, "SIGTSTP");
  for (const handler of handlers) process.on("SIGTERM", handler);
}

function dieOf(signal: NodeJS.Signals): void {
  releaseTerminal();
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
}

function takeTerminal(): void {
  setTerminalModes(true);
  process.stdin.resume();
}

function releaseTerminal(): void {
  process.stdin.pause();
  setTerminalModes(false);
}

export function setTerminalModes(isOn: boolean): void {
  if (process.stdin.isRaw === isOn) return;
  process.stdin.setRawMode(isOn);
  if (process.env["TERM"] !== "dumb") process.stdout.write(BRACKETED_PASTE[isOn ? "on" : "off"]);
}
