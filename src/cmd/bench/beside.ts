/**
 * Runs the comparison program of a benchmark (`--beside CMD`) in a shell. Its parameters are in its
 * environment, and its last output line is its result, which the caller validates. It exits with
 * the benchmark.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { UserCommand } from "../cli/user-command.ts";

export type ComparisonProgram<T> = {
  readonly command: string;
  readonly env: Readonly<Record<string, string>>;
  readonly signal: AbortSignal;
  /** Describes the last output line that the program must print, for the error message. */
  readonly wants: string;
  /** Validates the JSON of the last line. Returns null if it is not as expected. */
  read(value: unknown): T | null;
};

/** Runs the comparison program. Throws BAD_OPTION if it fails or prints something unexpected. */
export async function runComparison<T>({
  command,
  env,
  signal,
  wants,
  read,
}: ComparisonProgram<T>): Promise<T> {
  signal.throwIfAborted();
  const { child, ended } = new UserCommand(["/bin/sh", "-c", command], {
    env,
    signal,
    isCaptured: true,
  });
  const [stdout, status] = await Promise.all([
    new Response(child.stdout as ReadableStream).text(),
    ended,
  ]);
  signal.throwIfAborted();
  const found = status === 0 ? read(parsed(stdout.trimEnd().split("\n").at(-1) ?? "")) : null;
  if (found === null)
    throw new EngineError(
      "BAD_OPTION",
      `--beside ${command}: exited with ${status} without printing a line with ${wants}`,
    );
  return found;
}

function parsed(line: string): unknown {
  try {
    return JSON.parse(line);
  } catch {
    return null; // the caller reports what was expected
  }
}
