/** The one shell in which a life types its lines. What it has been told is the life's script. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export const PRELUDE = join(import.meta.dir, "prelude.sh");

export type Ran = { readonly status: number; readonly stdout: string; readonly stderr: string };

export class Shell {
  readonly script: string[] = [];
  private readonly bash = Bun.spawn(["bash"], { stdin: "pipe", stdout: "pipe", stderr: "ignore" });
  private readonly statuses = this.bash.stdout.getReader();

  /** Mounts the life's folder over the working directory, and enters that. */
  async open(): Promise<this> {
    const folder = process.cwd();
    await this.send(`. '${PRELUDE}'`);
    process.chdir(folder);
    return this;
  }

  /** Runs a line of the script. */
  async run(line: string): Promise<Ran> {
    const ran = await this.ask(line);
    this.script.push(line);
    if (ran.status !== 0) this.note(`# exit ${ran.status}: ${errorLineOf(ran)}`);
    return ran;
  }

  /** Runs a line that changes nothing, and leaves it out of the script. */
  async ask(line: string): Promise<Ran> {
    writeFileSync("line", line);
    const status = await this.send(". ./line < /dev/null > stdout 2> stderr");
    return {
      status,
      stdout: readFileSync("stdout", "utf8"),
      stderr: readFileSync("stderr", "utf8"),
    };
  }

  /** Adds a comment, or the line for something that the life has done without a process. */
  note(line: string): void {
    this.script.push(line);
  }

  /** Ends the shell and its jobs. Only the CPU time of processes that were waited for counts for the test. */
  async close(): Promise<void> {
    await this.ask("kill -KILL $(jobs -p); wait");
    await this.bash.stdin.end();
    await this.bash.exited;
  }

  private async send(line: string): Promise<number> {
    this.bash.stdin.write(`${line}; echo $?\n`);
    await this.bash.stdin.flush();
    const { value } = await this.statuses.read();
    if (value === undefined) throw new Error(`the shell has ended at: ${line}`);
    return Number(new TextDecoder().decode(value));
  }
}

export function errorLineOf({ stdout, stderr }: Ran): string {
  const lines = `${stdout}\n${stderr}`.trim().split("\n");
  return (lines.find((line) => /^(error|\{"error")/.test(line)) ?? lines.at(-1) ?? "").slice(
    0,
    300,
  );
}

/** Usage, not found, not allowed and conflict: the command has refused, and so must have changed nothing. */
export const isRefused = ({ status }: Ran): boolean => status >= 2 && status <= 5;
