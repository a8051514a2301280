/**
 * `npm run docs`: writes the generated pages and the README's diagram, and records the output of the REPL examples in all others.
 */

import { copyFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { registry } from "../../src/cmd/registry.ts";
import { DIAGRAM_PATH, readmeDiagram } from "./diagram.ts";
import { checkExample } from "./example.ts";
import { ROOT, readPages, scenariosIn } from "./pages.ts";
import { referencePages } from "./reference.ts";
import {
  CONFIG_KEYS_FILE,
  configKeysSource,
  SETTINGS_PAGE,
  withSettingTables,
} from "./settings.ts";

rmSync(join(ROOT, "docs/commands"), { recursive: true, force: true });
for (const [path, text] of referencePages(registry)) await Bun.write(join(ROOT, path), text);
await Bun.write(join(ROOT, DIAGRAM_PATH), readmeDiagram());
const settingsPage = Bun.file(join(ROOT, SETTINGS_PAGE));
await settingsPage.write(withSettingTables(await settingsPage.text()));
await Bun.write(join(ROOT, CONFIG_KEYS_FILE), configKeysSource());
// A link would dangle in a copy of the chart's folder.
copyFileSync(join(ROOT, "docs/alerts.yml"), join(ROOT, "scripts/chart/files/alerts.yml"));

for (const { path, text } of readPages()) {
  let recorded = text;
  for (const scenario of scenariosIn(text))
    recorded = recorded.replace(scenario, () => checkExample(path, scenario).transcript);
  if (recorded !== text) await Bun.write(join(ROOT, path), recorded);
}
