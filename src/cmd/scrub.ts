/**
 * `cairn scrub`: runs the scrubs of the log, the objects and each volume, one after the other.
 */
import { EngineError, errorTable } from "../engine/base/errors.ts";
import { worstStatus } from "../engine/operations/worst-status.ts";
import { parseCommandLine } from "./cli/parse.ts";
import { type AnyContext, type CommandSpec, command, contextWith } from "./cli/spec.ts";
import { openVolumeClient } from "./volume/arguments.ts";

/** Builds `cairn scrub`. The list of commands is passed as a function, because it includes this command. */
export const scrubCommand = (specs: () => readonly CommandSpec[]): CommandSpec =>
  command({
    name: "scrub",
    summary: "Read every copy of the log, the objects and the volumes, and repair what is damaged",
    details:
      "It runs `log scrub --repair`, `s3 scrub`, and `volume verify --repair` for each volume, and goes on if one of them fails. It exits with 7 if damage remains, with 8 if a mirror was left out, and with 6 if a node did not answer. With --json, each of their lines also has `scrub`, which names the command. A node checks its own store when it reads it.",
    finishesUnread: true,
    args: [],
    options: [],
    errors: ["STORE_CORRUPT", "CHUNK_UNREADABLE", "VOLUME_BLOCK_LOST", "UNAVAILABLE"],
    examples: ["cairn scrub"],
    async run(ctx) {
      const volumes = await (await openVolumeClient(ctx)).list();
      const parts = [
        ["log", "scrub", "--repair"],
        ["s3", "scrub"],
        ...volumes.map(({ name }) => ["volume", "verify", "--repair", "--", name]),
      ];
      const failures: number[] = [];
      for (const words of parts) {
        const status = await runPart(ctx, words, specs());
        if (status !== 0) failures.push(status);
      }
      ctx.exitWith(worstStatus(failures));
    },
  });

/** Runs one scrub command in this process. Returns its exit status. */
async function runPart(
  ctx: AnyContext,
  words: readonly string[],
  specs: readonly CommandSpec[],
): Promise<number> {
  const call = parseCommandLine(words, specs);
  if (call.kind !== "run") throw new EngineError("FAILED", `${words.join(" ")} is no command`);
  const scrub = words.filter((word) => !word.startsWith("--")).join(" ");
  const tagged = (row: object): object => ({ scrub, ...row });
  let status = 0;
  ctx.logLine(`${scrub}:`);
  try {
    await call.spec.run(
      contextWith(ctx, {
        options: call.options,
        args: call.args,
        words,
        // No scrub needs cleaning up, and some never read this. So a signal ends the process at once.
        signal: new AbortController().signal,
        given: call.given,
        answer: (value: object, text: string) => ctx.answer([value].flat().map(tagged), text),
        exitWith: (wanted: number) => {
          status = wanted;
        },
      }),
    );
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    const { code, message } = error;
    await ctx.answer(tagged({ error: { code, message } }), `error[${code}]: ${message}`);
    status = errorTable[code].exit;
  }
  return status;
}
