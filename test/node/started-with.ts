/** Runs the part of `node run` that turns options and variables into a config, without a process. */
import { join } from "node:path";
import { parseCommandLine } from "../../src/cmd/cli/parse.ts";
import { nodeRun } from "../../src/cmd/node/run.ts";
import { startSettingsOf } from "../../src/cmd/node/start-options.ts";
import { EventLog } from "../../src/engine/node/events/event-log.ts";
import { applySettings } from "../../src/engine/node/join/settings.ts";
import { singleSettings } from "../../src/engine/node/join/single.ts";

export type Variables = Record<string, string>;

export async function settle(dir: string, variables: Variables, words: string[] = []) {
  const lines: string[] = [];
  const events = new EventLog({ write: (line) => void lines.push(line) });
  Object.assign(process.env, variables);
  try {
    const { options } = parseCommandLine(["node", "run", "--dir", dir, ...words], [nodeRun]);
    const given = await startSettingsOf(options);
    const settings = given.isSingle ? await singleSettings(given, events) : given;
    return { node: await applySettings(settings, events), output: lines.join("\n") };
  } finally {
    for (const name of Object.keys(variables)) delete process.env[name];
  }
}

/** The parsed `config.toml` after such a start. */
export async function startedWith(dir: string, variables: Variables, words: string[] = []) {
  await settle(dir, variables, words);
  return Bun.TOML.parse(await Bun.file(join(dir, "config.toml")).text());
}
