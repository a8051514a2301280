/**
 * Every scenario of `fixtures/scenarios/<area>/`: what the REPL's pipe answers must be what is
 * written. REWRITE=1 writes the answers of now into the files. `cli/` holds transcripts of the binary: another grammar.
 */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { parseScenario } from "../src/engine/sim/scenario/grammar.ts";
import { checkScript, titleOf } from "../src/engine/sim/scenario/script.ts";
import { areas } from "../src/repl/areas.ts";
import { runPipedScript } from "../src/repl/pipe.ts";
import { simulatedSession } from "../src/repl/session.ts";
import { onlyComputes } from "./only-computes.ts";
import { scenarioPaths } from "./scenario-paths.ts";

onlyComputes();

const root = join(import.meta.dir, "..");
const stories = scenarioPaths();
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
    const answered = await throughPipe(text);
    const checked = answered === text ? null : checkScript(path, text, areas);
    if (checked !== null && isRewriting) writeFileSync(join(root, path), checked.transcript);
    else expect(checked?.differences.join("\n") ?? "").toBe("");
    expect(answered).toBe(isRewriting ? (checked?.transcript ?? text) : text);
  });
}

test("`sim run` answers a scenario of each folder as the pipe does", () => {
  for (const [path = ""] of Map.groupBy(stories, (each) => dirname(each)).values()) {
    const text = readFileSync(join(root, path), "utf8");
    expect(checkScript(path, text, areas)).toMatchObject({ transcript: text, differences: [] });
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
