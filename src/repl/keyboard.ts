/**
 * The terminal while the prompt has it: raw mode, bracketed paste, and giving both back to the shell
 * for Ctrl-Z, or to a command that needs the terminal.
 */
import type { Key } from "node:readline";

const BRACKETED_PASTE = { on: "\x1b[?2004h", off: "\x1b[?2004l" };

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
  /** The keys that were typed ahead of a command that has the terminal. Null if none has it. */
  private typedAhead: Keystroke[] | null = null;

  constructor(hooks: Hooks) {
    this.hooks = hooks;
    process.stdin.on("keypress", this.onKey).on("end", hooks.end).on("error", hooks.end);
    process.on("SIGCONT", this.onContinue).on("exit", releaseTerminal);
    takeTerminal();
  }

  /** Leaves the terminal to a command, as a shell does. */
  async lend(job: () => Promise<void>): Promise<void> {
    const typedAhead: Keystroke[] = [];
    this.typedAhead = typedAhead;
    releaseTerminal();
    await job();
    // If the output did not end its line, this wraps, so that the prompt does not erase it.
    process.stdout.write(`${" ".repeat(process.stdout.columns)}\r`);
    this.typedAhead = null;
    takeTerminal();
    this.hooks.redraw();
    for (const { text, key } of typedAhead) this.onKey(text, key);
  }

  [Symbol.dispose](): void {
    process.stdin.off("keypress", this.onKey);
    process.off("SIGCONT", this.onContinue).off("exit", releaseTerminal);
    releaseTerminal();
  }

  private readonly onKey = (text: string | undefined, key: Key): void => {
    const stroke = { text, key };
    if (this.typedAhead !== null) this.typedAhead.push(stroke);
    else if (isControl(stroke, "z")) suspend();
    else this.hooks.take(stroke);
  };

  /** A shell resets the terminal's modes while this process is stopped. */
  private readonly onContinue = (): void => {
    if (this.typedAhead !== null) return;
    setModes(false);
    setModes(true);
    this.hooks.redraw();
  };
}

/** Stops the whole job, as the terminal would. Without a shell that could continue it, the kernel ignores the signal. */
function suspend(): void {
  setModes(false);
  process.kill(0, "SIGTSTP");
  setModes(true);
}

function takeTerminal(): void {
  setModes(true);
  process.stdin.resume();
}

function releaseTerminal(): void {
  process.stdin.pause();
  setModes(false);
}

function setModes(isOn: boolean): void {
  process.stdin.setRawMode(isOn);
  if (process.env["TERM"] !== "dumb") process.stdout.write(BRACKETED_PASTE[isOn ? "on" : "off"]);
}
