/**
 * Every scenario of `fixtures/scenarios/<area>/`: the REPL's pipe must give the marks and the answers that
 * are written, in whatever sentences. REWRITE=1 records the steps that differ, and leaves the others as they are.
 */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { parseScenario, printScenario } from "../src/engine/debugger/grammar/grammar.ts";
import { agrees } from "../src/engine/debugger/scenario/compare.ts";
import { checkScript, titleOf } from "../src/engine/debugger/scenario/script.ts";
import { areas } from "../src/repl/areas.ts";
import { runPipedScript } from "../src/repl/pipe.ts";
import { simulatedSession } from "../src/repl/session.ts";
import { onlyComputes } from "./only-computes.ts";
import { chosenScenarios } from "./scenario-paths.ts";

onlyComputes();

const root = join(import.meta.dir, "..");
const stories = chosenScenarios();
const isRewriting = process.env["REWRITE"] === "1";

async function throughPipe(text: string): Promise<string> {
  const { session } = simulatedSession(areas, null);
  let printed = "";
  for await (const stanza of runPipedScript(new Blob([text]).stream(), session))
    printed += stanza.text;
  return printed;
}

for (const path of stories) {
  const text = readFileSync(join(root, path), "utf8");
  test(`${path}: ${titleOf(text) ?? "a scenario without a title"}`, async () => {
    const recorded = parseScenario(text);
    const answered = parseScenario(await throughPipe(text));
    expect(answered).toHaveLength(recorded.length);
    const updated = recorded.map((stanza, at) =>
      agrees("answers", stanza, answered[at]!.answer) ? stanza : answered[at]!,
    );
    if (isRewriting) writeFileSync(join(root, path), printScenario(updated));
    else expect(printScenario(updated)).toBe(text);
  });
}

test("`sim run` answers a scenario of each folder as the pipe does", async () => {
  for (const [path = ""] of Map.groupBy(stories, (each) => dirname(each)).values()) {
    const text = readFileSync(join(root, path), "utf8");
    expect(checkScript(path, text, areas).transcript).toBe(await throughPipe(text));
  }
});

/** Scenarios of one area in two folders: of deciding, and of the store's synchronisation. */
const AREA_OF: Readonly<Record<string, string>> = { paxos: "sync" };

test("every scenario has a title and begins with the world of its folder's area", () => {
  const wrong = stories.filter((path) => {
    const text = readFileSync(join(root, path), "utf8");
    const [first] =
      parseScenario(text)[0]?.lines.flatMap((line) => (line.kind === "verbs" ? line.calls : [])) ??
      [];
    return (
      titleOf(text) === null ||
      first?.[0]?.value !== "world" ||
      first[1]?.value !== (AREA_OF[basename(dirname(path))] ?? basename(dirname(path)))
    );
  });
  expect(wrong).toEqual([]);
});

test("a script whose lines end in CR alone runs like any other", async () => {
  const script = "world paxos\n# a comment\nhelp steps\nstatus\n";
  expect(await throughPipe(script.replaceAll("\n", "\r"))).toBe(await throughPipe(script));
});
