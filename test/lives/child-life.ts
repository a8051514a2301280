/** Lives one life, in the namespaces that run.ts has made. It reads a plan from stdin, and prints the record. */
import { readFileSync } from "node:fs";
import { Dice, DoesNotApply } from "./dice.ts";
import { Life } from "./life.ts";
import type { Plan } from "./plan.ts";
import { checkAccess } from "./promises/access.ts";
import { checkData } from "./promises/reads-back.ts";
import type { LifeRecord, TakenStep } from "./run.ts";
import { Shell } from "./shell.ts";
import { Stuck } from "./site.ts";
import { endAccidents } from "./steps/accidents.ts";
import { found, upgrade } from "./steps/founding.ts";
import { STEPS } from "./steps/table.ts";

/** A start costs as much as ten commands, so a life that has restarted a large cluster a few times ends early. */
const STARTS_MAX = 20;

async function live(life: Life, plan: Plan, taken: TakenStep[]): Promise<void> {
  const { script } = life.shell;
  const isUpgraded =
    plan.steps.some(({ name }) => name === upgrade.name) && "LAST_CAIRN" in process.env;
  await found(life, plan.founding, isUpgraded);
  await checkAccess(life);
  for (const planned of plan.steps) {
    if (taken.length === plan.stepCount || life.east.startCount >= STARTS_MAX) break;
    const step = STEPS.find(({ name }) => name === planned.name);
    if (step === undefined) throw new Error(`no step is called ${planned.name}`);
    const current = { ...planned, text: "" };
    life.step = { name: step.name, at: taken.push(current) };
    const lineCount = script.push("", `# ${taken.length}. ${step.name}`);
    try {
      await step.run(life, new Dice(planned.seed));
    } catch (error) {
      if (!(error instanceof DoesNotApply) || script.length > lineCount) throw error;
      taken.pop();
      script.length -= 2;
      continue;
    }
    current.text = script.slice(lineCount).join("\n");
    await checkData(life);
    await checkAccess(life);
  }
  life.step = { name: "the end", at: taken.length };
  script.push("", "# the end");
  await endAccidents(life);
  await checkData(life);
}

/** The CPU time of all processes of this namespace, with those that have ended. */
async function cpuSecondsOf(shell: Shell): Promise<number> {
  const { stdout } = await shell.ask("cat /proc/[0-9]*/stat");
  const ticks = stdout
    .split("\n")
    .flatMap((line) => line.replace(/.*\) /, "").split(" ").slice(11, 15));
  return ticks.reduce((sum, each) => sum + Number(each), 0) / 100;
}

const plan = JSON.parse(readFileSync(0, "utf8")) as Plan;
const life = new Life(await new Shell().open(), plan.founding.style);
const steps: TakenStep[] = [];
try {
  await live(life, plan, steps);
} catch (error) {
  if (!(error instanceof Stuck)) throw error;
  life.fail("heals", "the manual does not lead on", error.message);
}
const { failures, shell } = life;
const logs = failures.length === 0 ? "" : (await shell.ask("tail -n 60 logs/*")).stdout;
const record: LifeRecord = {
  steps,
  failures,
  script: shell.script,
  logs,
  cpuSeconds: await cpuSecondsOf(shell),
};
await Bun.write(Bun.stdout, JSON.stringify(record));
await shell.close();
// This is the namespace's first process, so all others end with it.
process.exit(0);
