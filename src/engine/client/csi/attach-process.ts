/**
 * Starts `cairn volume attach` as a child of the CSI node plugin, and passes on its messages.
 */
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { errorTable } from "../../base/errors.ts";
import { exactly, parseShaped, text } from "../../base/shape.ts";
import type { AttachProcess } from "../../csi/machine.ts";
import { helperEnvironment, selfCommand } from "../../os/self.ts";

export type AttachOptions = {
  readonly cluster: string | undefined;
  /** The child reads this file itself. With a deleted token it could not flush, and so could not be replaced. */
  readonly tokenFile: string | undefined;
  logLine(text: string): void;
};

/** A child that has served a device or a socket, or has ended without that. */
export type AttachChild = Omit<AttachProcess, "ready"> & { readonly isReady: Promise<boolean> };

/** A machine has a process for each volume. These settings of the runtime save each about 1 MiB. */
const LEAN_SETTINGS: Readonly<Record<string, string>> = {
  // Code that runs only at the start is then not compiled. The default is 500.
  BUN_JSC_thresholdForJITAfterWarmUp: "10000",
  // So small a heap needs no helper threads.
  BUN_JSC_numberOfGCMarkers: "1",
};

const linesOf = (stream: ReadableStream<Uint8Array>): AsyncIterable<string> =>
  createInterface({ input: Readable.from(stream) });

function childEnvironment(): Record<string, string | undefined> {
  const { NOTIFY_SOCKET: _socket, ...inherited } = helperEnvironment();
  return {
    ...LEAN_SETTINGS,
    ...inherited,
    // An orphan would keep the device's lock from the next plugin, which could never stop it.
    BUN_FEATURE_FLAG_NO_ORPHANS: "1",
  };
}

export function spawnAttach(
  { cluster, tokenFile, logLine }: AttachOptions,
  words: string[],
): AttachChild {
  const given = [...words, "--json", ...(cluster === undefined ? [] : ["--cluster", cluster])];
  if (tokenFile !== undefined) given.push("--token-file", tokenFile);
  const ready = Promise.withResolvers<boolean>();
  let child: Bun.Subprocess<"ignore", "pipe", "pipe"> | null = null;
  async function run(): AttachProcess["exited"] {
    // A signal to the plugin's process group must not end the devices.
    child = Bun.spawn(selfCommand("volume", "attach", ...given), {
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
      env: childEnvironment(),
      detached: true,
    });
    const { stdout, stderr, exited } = child;
    const passOn = async (): Promise<void> => {
      for await (const line of linesOf(stderr)) logLine(line);
    };
    const passing = passOn();
    let reason: string | undefined;
    for await (const line of linesOf(stdout)) {
      if (parseShaped({ event: exactly("ready") }, line) !== null) ready.resolve(true);
      reason ??= parseShaped({ error: { message: text } }, line)?.error.message;
    }
    const [status] = await Promise.all([exited, passing]);
    const isLost = status === errorTable.VOLUME_WRITES_LOST.exit;
    return { isLost, reason: reason ?? `its process has exited with ${status}` };
  }
  return {
    isReady: ready.promise,
    exited: run()
      .catch((error: unknown) => ({ isLost: false, reason: String(error) }))
      .finally(() => ready.resolve(false)),
    stop: () => child?.kill("SIGTERM"),
    leave: () => child?.kill("SIGUSR2"),
  };
}
