/**
 * Reads seal keys from where the operator keeps them: a file, the output of a command, or a variable
 * (docs/reference/sealing.md). No error quotes a key, or a command, which may contain one.
 */
import { existsSync } from "node:fs";
import { EngineError } from "../../base/errors.ts";
import { decodeText } from "../../base/text.ts";
import { pathErrorOf } from "../../os/path-errors.ts";
import { KEY_FILE_LIMIT, readTextSync } from "../../os/read-whole.ts";
import { type SealKey, sealKeyOfLine } from "./words.ts";

export type SealKeySource = {
  readonly kind: "file" | "command" | "variable";
  /** The file's absolute path, the shell command, or the variable's name. */
  readonly name: string;
};
/** The current key, and the previous one while the key changes. */
export type SealKeys = readonly [current: SealKey, ...previous: SealKey[]];

export const SEAL_KEY_VARIABLE = "CAIRN_SEAL_KEY";
/** Hex, base64, or MinIO's `NAME:BASE64`. A sentence or an error in JSON must never pass for a key. */
const KEY_LINE = /^[\w+/=:.-]{32,256}$/;
/** A name that may be the key itself, given in place of its file. */
const KEY_AS_NAME = /[0-9a-f]{32,}$|[\w+/-]{42,}=$/i;
const COMMAND_MS = 30_000;

export const sealSourceText = ({ kind, name }: SealKeySource): string =>
  kind === "command" ? "the output of the seal key's command" : `the ${kind} ${name}`;

/** Runs a command for its key. A failure is UNAVAILABLE, so that a supervisor starts the node again. */
export function runKeyCommand(command: string, env: NodeJS.ProcessEnv): string | EngineError {
  const ran = Bun.spawnSync(["/bin/sh", "-c", command], {
    env,
    stdio: ["ignore", "pipe", "inherit"],
    timeout: COMMAND_MS,
    maxBuffer: KEY_FILE_LIMIT.bytesMax,
    killSignal: "SIGKILL",
  });
  if (ran.success || ran.exitedDueToMaxBuffer === true) return decodeText(ran.stdout);
  const end = ran.exitedDueToTimeout
    ? `did not end within ${COMMAND_MS / 1_000} s`
    : `ended with status ${ran.exitCode ?? ran.signalCode}`;
  return new EngineError("UNAVAILABLE", `the seal key's command ${end}`, {
    hint: "run the command of --seal-key-command (CAIRN_SEAL_KEY_COMMAND) as the node's user, and see that it prints the key",
  });
}

/** A command blocks the process and may ask another service, so each runs only once. */
const outputs = new Map<string, string | EngineError>();

function textOf({ kind, name }: SealKeySource, env: NodeJS.ProcessEnv): string {
  const shown = name.replace(KEY_AS_NAME, "… (which looks like a key, not like its file)");
  const missing = (why: string, cause?: unknown): never => {
    throw new EngineError("SEAL_KEY", `the seal key's ${kind} ${shown} ${why}`, { cause });
  };
  if (kind === "variable") return env[name] || missing("is not set");
  if (kind === "command") {
    const output = outputs.getOrInsertComputed(name, () => runKeyCommand(name, env));
    if (output instanceof EngineError) throw output;
    return output;
  }
  let text: string | null;
  try {
    text = readTextSync(name, KEY_FILE_LIMIT);
  } catch (cause) {
    const why = pathErrorOf(cause)?.problem ?? (cause as Error).message;
    return missing(`cannot be read: ${why}`, cause);
  }
  if (text !== null) return text;
  if (existsSync(name) || shown !== name) return missing("is not a regular file");
  // Its disk may be mounted late, so a supervisor must start the node again.
  throw new EngineError(
    "UNAVAILABLE",
    `the seal key's file ${name} is missing, or out of this user's reach`,
    {
      hint: "mount its disk, put the file back, or name the right one with --seal-key-file (CAIRN_SEAL_KEY_FILE); if the key is lost, replace the node or restore a backup",
    },
  );
}

/** Parses a source's text. Throws SEAL_KEY. */
export function sealKeysIn(source: SealKeySource, text: string): SealKeys {
  const lines = text
    .trim()
    .split(/\s*[\r\n]\s*/)
    .filter((line) => !line.startsWith("#"));
  const [current = "", ...previous] = lines;
  if (previous.length <= 1 && [current, ...previous].every((line) => KEY_LINE.test(line)))
    return [sealKeyOfLine(current), ...previous.map(sealKeyOfLine)];
  throw new EngineError(
    "SEAL_KEY",
    `${sealSourceText(source)} is not a seal key: expected a line of 32 to 256 letters and digits, as in hex or base64, and at most one more with the previous key`,
    { hint: "for a node that is not sealed yet, `openssl rand -hex 32` makes a key" },
  );
}

/** Throws SEAL_KEY, or UNAVAILABLE if a file is absent or a command fails. */
export const readSealKeys = (source: SealKeySource, env: NodeJS.ProcessEnv): SealKeys =>
  sealKeysIn(source, textOf(source, env));
