/**
 * What a simulated session gets from the real world: the files that its commands name, and a watch
 * over each command. File access is synchronous, as commands are.
 */
import {
  existsSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { utf8 } from "../engine/base/bytes.ts";
import { EngineError } from "../engine/base/errors.ts";
import { decodeText } from "../engine/base/text.ts";
import { printCalls } from "../engine/debugger/grammar/grammar.ts";
import type { ScenarioHost } from "../engine/debugger/scenario/script.ts";
import { pageBundle } from "../engine/node/page/bundle.ts";
import { SCENARIO_LIMIT, tooLarge } from "../engine/os/read-whole.ts";
import { CommandWatch, type ControlOptions } from "./control.ts";

/** Recognises a scenario by lines that no TOML file has. */
const SCENARIO = /^[ \t]*(world[ \t]+[a-z]|----)/m;

/** Gives a simulation file access and Ctrl-C handling. `onTimeout` is called if a piped command exceeds `timeoutMs`. */
export async function replHost(
  timeoutMs?: number,
  onTimeout: () => void = () => {},
): Promise<ScenarioHost> {
  const isInteractive = process.stdin.isTTY === true && process.stdout.isTTY === true;
  const options: ControlOptions = {
    isInteractive,
    timeoutMs: timeoutMs ?? null,
    onTimeout: isInteractive ? () => {} : onTimeout,
  };
  return {
    files: { isFile, read, readBytes, write },
    page: await pageBundle("page/run"),
    columns: () => process.stdout.columns ?? 0,
    watch: () => new CommandWatch(options),
  };
}

/** The `load` line for a scenario file. Null for anything else, such as a fixture. */
export function loadCommandFor(path: string | undefined): string | null {
  if (path === undefined || path.endsWith(".toml") || !isFile(path)) return null;
  if (!SCENARIO.test(read(path))) return null;
  return printCalls([["load", path].map((value) => ({ key: null, value }))]);
}

const isFile = (path: string): boolean => existsSync(path) && statSync(path).isFile();

const read = (path: string): string => decodeText(readBytes(path));

function readBytes(path: string): Uint8Array {
  try {
    const stat = statSync(path);
    if (!stat.isFile()) throw new Error("not a regular file");
    if (stat.size > SCENARIO_LIMIT.bytesMax) throw tooLarge(path, SCENARIO_LIMIT);
    return readFileSync(path);
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    throw new EngineError("NOT_FOUND", `cannot read ${path}: ${reasonOf(cause)}`, { cause });
  }
}

/** Replaces a file atomically. Refuses text that is too large to be loaded again. */
function write(path: string, text: string): void {
  if (utf8(text).length > SCENARIO_LIMIT.bytesMax) throw tooLarge(path, SCENARIO_LIMIT);
  try {
    const old = statSync(path, { throwIfNoEntry: false });
    if (old?.isFile() === false) throw new Error("not a regular file");
    const target = old === undefined ? path : realpathSync(path);
    const draft = `${target}.${process.pid}.tmp`;
    try {
      writeFileSync(draft, text, { mode: old?.mode ?? 0o666 });
      renameSync(draft, target);
    } finally {
      rmSync(draft, { force: true });
    }
  } catch (cause) {
    throw new EngineError("FAILED", `cannot write ${path}: ${reasonOf(cause)}`, { cause });
  }
}

/** Reduces an error such as `ENOENT: no such file or directory, open 'x'` to `no such file or directory`. */
const reasonOf = (cause: unknown): string =>
  cause instanceof Error ? cause.message.replace(/^E[A-Z]+: |, \w+ '.*$/g, "") : String(cause);
