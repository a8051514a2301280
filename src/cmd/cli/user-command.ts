/**
 * A command that runs for the user (`up --run`, `lock`, `bench --beside`), one at a time. Nothing
 * that it starts outlives it or this process. On Linux this process adopts the command's orphans, so
 * everything stays among its descendants. The command stays in our process group, and so keeps the
 * terminal.
 */

import { FFIType } from "bun:ffi";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { monotonicMs } from "../../engine/os/clock.ts";
import { fromLibc } from "../../engine/store/os/libc.ts";

/** A command that does not exit on SIGTERM is killed after this time. */
const STOP_MS = 5_000;
/** Processes that outlive the command, such as a `tee` of its output, get this long to exit by themselves. */
const LINGER_MS = 1_000;
const LOOK_EVERY_MS = 25;
/** This is also how soon the watchdog learns of an orphan. */
const REAP_EVERY_MS = 100;
const PR_SET_CHILD_SUBREAPER = 36;
const WNOHANG = 1;
const SIG_IGN = 1n;

/** These signals would end this process but not the command, so they are handled like SIGTERM. */
const STOPPING = ["SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGXCPU"] as const;
/** These fatal signals are no request to stop, so they are ignored. Linux still delivers a real fault. */
const IGNORED = [
  ...(["SIGILL", "SIGTRAP", "SIGABRT", "SIGBUS", "SIGFPE", "SIGSEGV", "SIGSYS"] as const),
  ...(["SIGSTKFLT", "SIGVTALRM", "SIGPROF", "SIGIO"] as const),
];
const REAL_TIME_SIGNALS = Array.from({ length: 31 }, (_, at) => 34 + at);

/**
 * Reads lines of PIDs. When its input ends, this process has been killed, so it kills the processes of
 * the last line with their descendants. It stops each one first, so that none forks meanwhile.
 */
const WATCHDOG_SCRIPT = `
end() {
  kill -STOP $1 || return
  for list in /proc/$1/task/*/children; do
    read -r children < $list
    for child in $children; do (end $child); done
  done
  kill -KILL $1
}
while read -r line; do roots=$line; done
for root in $roots; do end $root; done`;

/** Starts the watchdog in a session of its own, which no signal for the job reaches. An image may lack a shell. */
const startWatchdog = (): Bun.Subprocess<"pipe", "ignore", "ignore"> | null =>
  existsSync("/bin/sh")
    ? Bun.spawn(["/bin/sh", "-c", WATCHDOG_SCRIPT], {
        stdio: ["pipe", "ignore", "ignore"],
        detached: true,
        env: {},
      })
    : null;

const openLibc = () =>
  process.platform === "linux"
    ? fromLibc({
        prctl: { args: [FFIType.i32, FFIType.u64], returns: FFIType.i32 },
        waitpid: { args: [FFIType.i32, FFIType.ptr, FFIType.i32], returns: FFIType.i32 },
        signal: { args: [FFIType.i32, FFIType.u64], returns: FFIType.u64 },
      })
    : null;

export type CommandOptions = {
  readonly env: Readonly<Record<string, string>>;
  /** The context's signal, which stops the command. */
  readonly signal: AbortSignal;
  /** The command gets no input, and its output goes to `child.stdout`. */
  readonly isCaptured?: boolean;
  /** Lists this process's other children, which are not the command's and must not be killed with it. */
  readonly ownPids?: () => readonly number[];
};

export class UserCommand {
  readonly child: Bun.Subprocess;
  /** The command's exit status, once all its processes have exited. */
  readonly ended: Promise<number>;
  private readonly libc = openLibc();
  private readonly watchdog = startWatchdog();
  private watchedPids = "";
  private readonly earlierPids = childrenOf(process.pid);
  private readonly options: CommandOptions;
  private readonly stopped = Promise.withResolvers<void>();
  private killAtMs: number | null = null;

  /** Throws if the program cannot be started. */
  constructor(words: readonly string[], options: CommandOptions) {
    this.options = options;
    using undo = new DisposableStack();
    undo.defer(() => this.watchdog?.kill("SIGKILL"));
    this.guard(undo);
    const env = { ...process.env, ...options.env };
    this.child =
      options.isCaptured === true
        ? Bun.spawn([...words], { stdio: ["ignore", "pipe", "inherit"], env })
        : Bun.spawn([...words], { stdio: ["inherit", "inherit", "inherit"], env });
    this.watch([this.child.pid]);
    const onExit = (): void => this.killAtExit();
    process.on("exit", onExit);
    undo.defer(() => void process.off("exit", onExit));
    const guards = undo.move();
    this.ended = this.awaitEnd().finally(() => guards.dispose());
    if (options.signal.aborted) this.stop();
  }

  /** Sends SIGTERM to the command's processes, and SIGKILL after `withinMs`. Later calls only shorten the wait. */
  stop(withinMs = STOP_MS): void {
    if (this.killAtMs === null) this.send("SIGTERM", "SIGCONT");
    this.killAtMs = Math.min(this.killAtMs ?? Infinity, monotonicMs() + withinMs);
    this.stopped.resolve();
  }

  send(...names: NodeJS.Signals[]): void {
    for (const pid of this.roots().flatMap(withDescendants))
      for (const name of names)
        try {
          process.kill(pid, name);
        } catch {} // it ended meanwhile
  }

  private guard(undo: DisposableStack): void {
    const { libc } = this;
    const { signal } = this.options;
    libc?.prctl(PR_SET_CHILD_SUBREAPER, 1);
    undo.defer(() => void libc?.prctl(PR_SET_CHILD_SUBREAPER, 0));
    const reaper = setInterval(() => this.roots(), REAP_EVERY_MS);
    undo.defer(() => clearInterval(reaper));
    const stop = (): void => this.stop();
    signal.addEventListener("abort", stop);
    undo.defer(() => signal.removeEventListener("abort", stop));
    for (const number of [...IGNORED.map((name) => constants.signals[name]), ...REAL_TIME_SIGNALS])
      libc?.signal(number, SIG_IGN);
    for (const name of STOPPING) {
      if (libc?.signal(constants.signals[name], SIG_IGN) === SIG_IGN) continue; // as under nohup
      const relay = (): void => void (signal.aborted || process.emit("SIGTERM", name));
      process.on(name, relay);
      undo.defer(() => void process.off(name, relay));
    }
  }

  private async awaitEnd(): Promise<number> {
    await Promise.race([this.child.exited, this.stopped.promise]);
    const lingerUntilMs = monotonicMs() + LINGER_MS;
    while (this.roots().length > 0) {
      const nowMs = monotonicMs();
      if (this.killAtMs === null && nowMs >= lingerUntilMs) this.stop();
      if (nowMs >= (this.killAtMs ?? Infinity)) this.send("SIGKILL");
      await Bun.sleep(LOOK_EVERY_MS);
    }
    return this.child.exited;
  }

  /** Kills the command after a second signal or an internal error. It loops, since a process may fork meanwhile. */
  private killAtExit(): void {
    for (const untilMs = monotonicMs() + LINGER_MS; monotonicMs() < untilMs;) {
      this.send("SIGKILL");
      Bun.sleepSync(1);
      this.libc?.waitpid(this.child.pid, null, WNOHANG);
      if (this.othersOf(childrenOf(process.pid)).length === 0) return;
    }
  }

  /**
   * The PIDs of the command and of its adopted orphans, from which all its processes descend. An exited
   * orphan is reaped but listed one last time, so that the caller polls again and finds its reparented
   * children.
   */
  private roots(): number[] {
    const { pid, exitCode, signalCode } = this.child;
    const own = exitCode === null && signalCode === null ? [pid] : [];
    const adopted = this.othersOf(childrenOf(process.pid)).filter((each) => !own.includes(each));
    for (const each of adopted) this.libc?.waitpid(each, null, WNOHANG);
    this.watch([...own, ...adopted]);
    return [...own, ...adopted];
  }

  private watch(pids: readonly number[]): void {
    const line = `${pids.join(" ")}\n`;
    if (line === this.watchedPids) return;
    this.watchedPids = line;
    // Somebody may have killed the watchdog, which is no reason to end the command.
    Promise.try(() => this.watchdog?.stdin.write(line))
      .then(() => this.watchdog?.stdin.flush())
      .catch(() => {});
  }

  private othersOf(pids: readonly number[]): number[] {
    const spared = [...this.earlierPids, ...(this.options.ownPids?.() ?? [])];
    return pids.filter((pid) => !spared.includes(pid));
  }
}

const withDescendants = (pid: number): number[] => [
  pid,
  ...childrenOf(pid).flatMap(withDescendants),
];

/** Lists a process's children. /proc has a separate list for each of its threads. */
function childrenOf(pid: number): number[] {
  return unlessGone(() => readdirSync(`/proc/${pid}/task`))
    .flatMap((thread) =>
      unlessGone(
        () => readFileSync(`/proc/${pid}/task/${thread}/children`, "utf8").match(/\d+/g) ?? [],
      ),
    )
    .map(Number);
}

function unlessGone(read: () => string[]): string[] {
  try {
    return read();
  } catch {
    return []; // the process has exited, or there is no /proc
  }
}
