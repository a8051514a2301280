/** `cairn witness run` as a process of the compiled binary, on a free port of loopback. */
import { BINARY } from "../../cli/run-cairn.ts";

export type WitnessProcess = AsyncDisposable & {
  readonly child: Bun.Subprocess;
  readonly vkey: string;
  readonly url: string;
  /** Its line in a policy, without the line feed. */
  readonly line: string;
};

export const spawnWitness = (dir: string, vkey: string): Bun.Subprocess<"ignore", "pipe", "pipe"> =>
  Bun.spawn([BINARY, "witness", "run", "--dir", dir, "--vkey", vkey, "--listen", "127.0.0.1:0"], {
    stdout: "pipe",
    stderr: "pipe",
  });

export async function startWitness(dir: string, logVkey: string): Promise<WitnessProcess> {
  const child = spawnWitness(dir, logVkey);
  const errors = child.stderr.text();
  const { value } = await child.stdout.getReader().read();
  if (value === undefined) throw new Error(`the witness ended: ${await errors}`);
  const line = new TextDecoder().decode(value).trimEnd();
  const [, , vkey = "", url = ""] = line.split(" ");
  const kill = async (): Promise<void> => {
    child.kill("SIGKILL");
    await child.exited;
  };
  return { child, vkey, url, line, [Symbol.asyncDispose]: kill };
}
