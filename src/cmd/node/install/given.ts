/**
 * What the operator gives `cairn node install`, as the service's variables and tokens.
 */

import { fstatSync, readSync } from "node:fs";
import { resolve } from "node:path";
import { EngineError } from "../../../engine/base/errors.ts";
import { envVariableOf } from "../../../engine/base/option-variable.ts";
import { decodeText } from "../../../engine/base/text.ts";
import { SETTINGS_DIR, type Variables } from "../../../engine/operations/install/choices.ts";
import { KEY_FILE_LIMIT, readBytes, readStream } from "../../../engine/os/read-whole.ts";
import type { Context, OptionSpec } from "../../cli/spec.ts";
import { serviceOptions } from "./options.ts";

const STDIN = 0;
/** The tokens that a variable may hold. Each gets a file, so that the settings can be shown. */
export const TOKENS = ["admin-token", "read-token", "log-token", "s3-secret-key", "s3-identities"];

export type Given = {
  /** The variables to set. An empty one stands for an empty option. */
  readonly variables: Variables;
  /** The tokens other than the secret, by the path of their file. */
  readonly tokens: ReadonlyMap<string, string>;
  readonly secret: string | null;
};

/** The service has another working directory, so its paths are absolute. */
function absolute({ value }: OptionSpec, text: string): string {
  if (text === "" || !/^(FILE|DIR)/.test(value ?? "")) return text;
  return (value === "FILE" ? [text] : text.split(",")).map((path) => resolve(path)).join();
}

export async function readGiven(ctx: Pick<Context, "given">): Promise<Given> {
  const variables: Record<string, string> = {};
  const tokens = new Map<string, string>();
  let secret = process.env["CAIRN_SECRET"]?.trim() || secretInRedirection();
  for (const option of serviceOptions) {
    const variable = envVariableOf(option);
    const typed = ctx.given.find(({ name }) => name === option.name)?.value;
    const value = typed ?? (process.env[variable] || undefined);
    if (value === undefined) continue;
    if (option.name === "secret-file") secret = await readSecret(String(value));
    else variables[variable] = value === true ? "1" : absolute(option, String(value));
  }
  for (const name of TOKENS) {
    const variable = envVariableOf({ name });
    const token = process.env[variable]?.trim();
    if (!token || `${variable}_FILE` in variables) continue;
    variables[`${variable}_FILE`] = `${SETTINGS_DIR}/${name}`;
    tokens.set(`${SETTINGS_DIR}/${name}`, token);
  }
  return { variables, tokens, secret };
}

export const SECRET_FORM = /^[\x21-\x7e]{16,256}$/;

/** The secret in a file that is redirected to stdin. Stdin may be a running script, so nothing is consumed. */
function secretInRedirection(): string | null {
  const stat = fstatSync(STDIN);
  if (!stat.isFile() || stat.size > KEY_FILE_LIMIT.bytesMax) return null;
  const bytes = new Uint8Array(stat.size);
  readSync(STDIN, bytes, 0, bytes.length, 0);
  const text = decodeText(bytes).trim();
  return SECRET_FORM.test(text) ? text : null;
}

/** Returns the first token of a file, or of stdin for `-`. */
async function readSecret(path: string, advice = ""): Promise<string> {
  const name = path === "-" ? "stdin" : `--secret-file ${path}`;
  const read =
    path === "-"
      ? readStream(process.stdin, name, KEY_FILE_LIMIT)
      : readBytes(path, KEY_FILE_LIMIT);
  const bytes = await read.catch((cause: Error) => {
    throw new EngineError("BAD_OPTION", `${name} cannot be read: ${cause.message}`, { cause });
  });
  const lines = decodeText(bytes)
    .trim()
    .split(/\s*[\r\n]\s*/);
  const secret = lines.find((line) => lines.length === 1 || !line.startsWith("#"));
  if (!secret) throw new EngineError("BAD_OPTION", `${name} holds no secret${advice}`);
  return secret;
}

/** Asks for the secret on the terminal, or else reads it from stdin. `where` says who has it. */
export async function askSecret(ctx: Pick<Context, "logLine">, where: string): Promise<string> {
  ctx.logLine(`this node needs the cluster's secret: ${where}`);
  if (!process.stdin.isTTY)
    return readSecret("-", ": pipe it in, or give --secret-file or CAIRN_SECRET");
  const { password, isCancel } = await import("@clack/prompts");
  // The prompt library wraps text at `columns`, which is 0 if the terminal does not report its width.
  process.stderr.columns ||= 80;
  const answer = await password({ message: "Secret", output: process.stderr });
  if (isCancel(answer) || !answer?.trim()) throw new EngineError("FAILED", "no secret was given");
  return answer.trim();
}
