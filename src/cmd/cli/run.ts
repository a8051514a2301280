/**
 * Runs one command: parse, run, report, and return the exit status. All errors are printed here, as
 * `error[CODE]: …` and `hint: …` on stderr and, with --json, also as one object on stdout.
 * process.exit is called only for a signal that the command does not handle, and for an unhandled
 * error, which the runtime would otherwise print and ignore.
 */

import { constants } from "node:os";
import { errorTable, hintLine } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { isDestructiveWord } from "../../engine/base/usual-words.ts";
import { onImpliedCluster, onRivalClusters } from "../../engine/client/implied-cluster.ts";
import { reportOf } from "./advice.ts";
import { confirmPlan } from "./confirm.ts";
import { helpText } from "./help.ts";
import {
  ErrorWithFields,
  makeStdoutPrivate,
  type OutputStream,
  openOutput,
  PipeClosed,
} from "./out.ts";
import { type CommandCall, type ParsedCommandLine, parseCommandLine } from "./parse.ts";
import { rivalClusterJudge } from "./rival-clusters.ts";
import type { AnyContext, CommandSpec, GivenOption } from "./spec.ts";
import { versionLine } from "./version.ts";

/** How long the final output waits for a stalled reader before the process exits anyway. */
const FINAL_OUTPUT_MS = 5_000;

/** Parses and runs a command line. `beforeRun` is called before the command does any I/O or handles signals. */
export async function runCommandLine(
  words: readonly string[],
  specs: readonly CommandSpec[],
  beforeRun?: (spec: CommandSpec) => void,
): Promise<void> {
  const stdout = openOutput(process.stdout);
  const stderr = openOutput(process.stderr);
  let running: CommandCall | null = null;
  try {
    const call = parseCommandLine(words.length === 0 ? ["help"] : words, specs);
    if (call.kind === "run") {
      running = call;
      beforeRun?.(call.spec);
    }
    const status = await performCall(call, specs, { stdout, stderr });
    // A bare `cairn` shows the help, and is still a usage error to a script.
    process.exitCode = words.length === 0 ? errorTable.USAGE.exit : status;
  } catch (error) {
    const json = running === null ? wantsJson(words) : running.options["json"] === true;
    await report(error, running, { stdout, stderr, json });
    const spec = running?.spec ?? specs.find(({ name }) => name === words[0]);
    if (spec?.failingScript === undefined || json || process.stdout.isTTY) return;
    const script = await spec.failingScript(running?.options["cluster"]?.toString());
    await stdout.write(withLf(script)).catch(unlessClosed);
  }
}

/**
 * Makes an unhandled error end the process like any other error. While `main.ts` awaits its
 * command, the runtime would print it and carry on in a broken state, such as a node that answers
 * no one and is not restarted.
 */
export function exitOnUnhandledErrors(words: readonly string[]): void {
  const end = async (error: unknown): Promise<never> => {
    await report(error, null, {
      stdout: openOutput(process.stdout),
      stderr: openOutput(process.stderr),
      json: wantsJson(words),
    });
    process.exit();
  };
  process.on("uncaughtException", end).on("unhandledRejection", end);
}

type Streams = { readonly stdout: OutputStream; readonly stderr: OutputStream };

async function performCall(
  call: ParsedCommandLine,
  specs: readonly CommandSpec[],
  streams: Streams,
): Promise<number> {
  if (call.kind === "run") return runCommand(call, streams);
  await streams.stdout.write(
    withLf(call.kind === "version" ? versionLine : helpText(call.topic, specs)),
  );
  return 0;
}

async function runCommand(
  { spec, options, args, words, given, warning }: CommandCall,
  { stdout, stderr }: Streams,
): Promise<number> {
  let status = 0;
  let lastNote = Promise.resolve();
  const stop = watchSignals();
  const json = options["json"] === true;
  // An empty variable counts as unset.
  const cluster = options["cluster"] ?? (process.env["CAIRN_CLUSTER"] || undefined);
  const ctx: AnyContext = {
    options,
    args,
    words,
    given,
    json,
    cluster: typeof cluster === "string" ? cluster : undefined,
    timeoutMs: Number(options["timeout"]),
    yes: options["yes"] === true,
    get signal() {
      return stop.signal();
    },
    answer: (value, text) => {
      const written = stdout.write(json ? jsonLines(value) : withLf(text));
      return spec.finishesUnread === true ? written.catch(unlessClosed) : written;
    },
    answerBytes: (value) => stdout.write(value),
    logLine: (text) => {
      // A closed stderr is no reason to stop the work.
      lastNote = stderr.write(withLf(text)).catch(() => {});
    },
    confirm: async (plan) => {
      status = await confirmPlan(plan, options["yes"] === true); // `cairn node replace c && …` must not go on after a no
      return status === 0;
    },
    exitWith: (wanted) => {
      status = wanted;
    },
  };
  try {
    if (warning !== null) ctx.logLine(warning);
    if (mayDestroy(spec, given)) onImpliedCluster((text) => ctx.logLine(`on ${escapeLine(text)}`));
    if (spec.printsSecret === true) makeStdoutPrivate();
    onRivalClusters(rivalClusterJudge(spec, ctx));
    await spec.run(ctx);
    await stdout.write(""); // releases bytes that were held back
  } finally {
    await awaitOutput(lastNote);
    stop.end();
  }
  return status === 0 ? (stop.status() ?? 0) : status;
}

const mayDestroy = (spec: CommandSpec, given: readonly GivenOption[]): boolean =>
  spec.errors.includes("NEEDS_ANSWER") ||
  [...spec.name.split(" "), ...given.map(({ name }) => name)].some(isDestructiveWord);

/** The first signal aborts a command that uses `signal`. A second one, or the first for any other command, exits. */
function watchSignals(): { signal(): AbortSignal; status(): number | null; end(): void } {
  let status: number | null = null;
  let controller: AbortController | null = null;
  // While a user's command runs, other signals arrive here too (user-command.ts).
  const onSignal = (name: NodeJS.Signals): void => {
    if (status !== null || controller === null) process.exit(128 + constants.signals[name]);
    status = 128 + constants.signals[name];
    controller.abort();
  };
  process.on("SIGINT", onSignal).on("SIGTERM", onSignal);
  return {
    signal: () => {
      controller ??= new AbortController();
      return controller.signal;
    },
    status: () => status,
    end: () => process.off("SIGINT", onSignal).off("SIGTERM", onSignal),
  };
}

function unlessClosed(error: unknown): void {
  if (!(error instanceof PipeClosed)) throw error;
}

async function awaitOutput(printing: Promise<void>): Promise<void> {
  const late = Promise.withResolvers<void>();
  const timer = setTimeout(late.resolve, FINAL_OUTPUT_MS);
  await Promise.race([printing, late.promise]);
  clearTimeout(timer); // a pending timer would keep the process alive
}

async function report(
  error: unknown,
  call: CommandCall | null,
  { stdout, stderr, json }: Streams & { readonly json: boolean },
): Promise<void> {
  if (error instanceof PipeClosed) return;
  const { code, message, hint, lines } = reportOf(error, call);
  const { exit, retryable } = errorTable[code];
  process.exitCode = exit;
  const facts = error instanceof ErrorWithFields ? error.facts : {};
  const oneLine = `${hint ?? errorTable[code].hint} ${lines.join(" or ")}`.trim();
  const text = [`error[${code}]: ${message}`, ...(hint === null ? [] : [hintLine(hint, lines)])];
  if (process.env["CAIRN_TRACE"] !== undefined) text.push(Bun.inspect(error));
  const quiet = (): void => {}; // with both streams gone there is only the exit status left
  const say = async (): Promise<void> => {
    if (json)
      await stdout
        .write(jsonLines({ ...facts, error: { code, message, hint: oneLine, exit, retryable } }))
        .catch(quiet);
    await stderr.write(withLf(text.join("\n"))).catch(quiet);
  };
  await awaitOutput(say());
}

/** Detects --json even if the words cannot be parsed. */
function wantsJson(words: readonly string[]): boolean {
  const end = words.indexOf("--");
  return words.slice(0, end === -1 ? words.length : end).includes("--json");
}

const jsonLines = (value: object): string =>
  (Array.isArray(value) ? value : [value]).map((each) => `${JSON.stringify(each)}\n`).join("");
const withLf = (text: string): string => (text === "" || text.endsWith("\n") ? text : `${text}\n`);
