/**
 * The picture in the README: the messages of its REPL example, as `diagram` draws them.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseCalls, parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { ROOT, scenariosIn } from "./pages.ts";

export const DIAGRAM_PATH = "docs/lost-write.svg";
const SHOWN = ["write", "ack", "resend", "released"];

export function readmeDiagram(): string {
  let picture = "";
  const write = (_path: string, text: string): void => {
    picture = text;
  };
  const scenario = new Scenario(areas, { files: { isFile: () => false, read: () => "", write } });
  const [example = ""] = scenariosIn(readFileSync(join(ROOT, "README.md"), "utf8"));
  for (const stanza of parseScenario(example)) scenario.answerStanza(stanza);
  const show = SHOWN.map((name) => `volume.${name}`).join();
  const answer = scenario.answer(parseCalls(`diagram ${DIAGRAM_PATH} 30 show=${show}`));
  if (picture === "") throw new Error(`the README's example draws nothing: ${answer.join(" ")}`);
  return picture;
}
