/**
 * `cairn repl [FIXTURE]`: steps a simulated cluster interactively, or prints the transcript of a
 * scenario read from a pipe.
 */
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import type { Area } from "../../engine/debugger/verbs/area.ts";
import { type CommandSpec, command } from "../cli/spec.ts";

export const repl = createReplCommand(async () => (await import("../../repl/areas.ts")).areas);

export function createReplCommand(load: () => Promise<readonly Area[]>): CommandSpec {
  return command({
    name: "repl",
    summary: "Step a simulated cluster by hand, one message or crash at a time",
    args: [
      {
        name: "fixture",
        optional: true,
        description:
          "a built-in cluster (erasure-six, merge-lone, merge-three, merge-wide, node-three, paxos-three, promotion-three, sync-behind, table-dedicated, table-four, volume-three), a fixture file, or a scenario to play and continue; without one, the REPL offers these",
      },
    ],
    options: [
      {
        name: "from",
        type: "string",
        value: "DIR|FILE",
        many: true,
        description:
          "simulate a real cluster: the directory of a stopped node, a folder of such directories as `cairn up` makes, or a file of `debug capture`; it is only read",
      },
      {
        name: "timeout",
        type: "duration",
        value: "TIME",
        description: "interrupt any command that takes longer (default: no limit)",
      },
      {
        name: "bail",
        type: "flag",
        description: "end a piped script at its first error, with the exit status of that error",
      },
    ],
    errors: [
      "PARSE",
      "NOT_FOUND",
      "TIMEOUT",
      "NODE_RUNNING",
      "STORE_CORRUPT",
      "INPUT_TOO_LARGE",
      "CAPTURE_DAMAGED",
    ],
    examples: ["cairn repl merge-three", "cairn repl < story.txt | diff story.txt -"],
    async run(ctx) {
      const { simulatedSession } = await import("../../repl/session.ts");
      const { builtInFixtures, readFixture } = await import("../../repl/fixtures.ts");
      const { isOnTerminal, repl: lineLoop } = await import("../../repl/repl.ts");
      const { loadCommandFor, replHost } = await import("../../repl/host.ts");
      const host = await replHost(ctx.options.timeout, () => ctx.exitWith(errorTable.TIMEOUT.exit));
      const areas = await load();
      const given = ctx.args.fixture;
      const { from, bail } = ctx.options;
      if (given !== undefined && from.length > 0)
        throw new EngineError("USAGE", `${given} and --from both name a cluster; give one of them`);
      const { realWorldLine } = await import("../../repl/areas.ts");
      const loadLine = from.length > 0 ? realWorldLine(from) : loadCommandFor(given);
      const fixture =
        given === undefined || loadLine !== null ? null : await readFixture(given, areas);
      const { session, greeting } = simulatedSession(areas, fixture?.worldLine ?? loadLine, {
        ...host,
        bails: bail,
      });
      if (isOnTerminal()) {
        const { menuLines, withFixtureMenu } = await import("../../repl/menu.ts");
        const { suggestionLines } = await import("../../engine/debugger/scenario/help.ts");
        const fixtures = builtInFixtures(areas);
        await lineLoop(withFixtureMenu(session, fixtures), [
          "`help` lists the verbs, Tab completes, `exit` or Ctrl-D quits.",
          ...greeting,
          ...(given === undefined && loadLine === null ? menuLines(fixtures) : []),
          ...(fixture === null ? [] : suggestionLines(fixture)),
        ]);
        return;
      }
      const { runPipedScript } = await import("../../repl/pipe.ts");
      const { failureLine } = await import("../../engine/debugger/stage/stage.ts");
      const { answerLine } = await import("../../engine/debugger/grammar/grammar.ts");
      for await (const { lines, answer, text, expected } of runPipedScript(
        process.stdin,
        session,
      )) {
        // Without --bail, the exit status is set only by a parse error that the script does not expect.
        const failure = session
          .failures()
          .find(
            (each) =>
              bail || (each.code === "PARSE" && !expected.includes(answerLine(failureLine(each)))),
          );
        if (failure !== undefined) ctx.exitWith(errorTable[failure.code].exit);
        await ctx.answer({ lines: lines.map((line) => line.text), answer }, text);
        if (bail && failure !== undefined)
          return ctx.logLine(`the script ends at ${failureLine(failure)}`);
      }
    },
  });
}
