/** Plays a REPL example of the manual. One that begins with `# cairn repl NAME` runs on that fixture. */
import { checkScript, type ScriptResult } from "../../src/engine/debugger/scenario/script.ts";
import { areas } from "../../src/repl/areas.ts";
import { builtInFixtures } from "../../src/repl/fixtures.ts";

export function checkExample(path: string, text: string): ScriptResult {
  const fixture = builtInFixtures(areas).find(({ name }) =>
    text.startsWith(`# cairn repl ${name}\n`),
  );
  if (fixture === undefined) return checkScript(path, text, areas);
  const opening = `${checkScript(path, fixture.worldLine, areas).transcript}\n`;
  const { transcript, differences } = checkScript(path, opening + text, areas);
  return { transcript: transcript.slice(opening.length), differences };
}
