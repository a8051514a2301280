/** The ways in which a life begins. */
import { Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { checkHealing } from "../promises/health.ts";
import type { Style } from "../site.ts";
import { ZONES } from "./members.ts";
import { COPIES, startCopies } from "./second-site.ts";
import { declareBucket, declareKey, declareUser } from "./settings.ts";

export const FOUNDING_COMMANDS = ["server", "node run", "node init", "up", "log init"];

export type Founding = {
  readonly seed: number;
  readonly style: Style;
  readonly nodeCount: number;
  readonly hasZones: boolean;
  readonly hasTls: boolean;
  /** Whether the settings declare a key, a user and a bucket from the start. */
  readonly declares: boolean;
  /** The last release founds it and takes the first steps, if that binary is given. */
  readonly isUpgraded: boolean;
};

/** This step is not drawn, since it happens once. */
export const upgrade: Step = {
  name: "upgrade from the last release",
  commands: [],
  async run(life) {
    needs(process.env["LAST_CAIRN"]);
    await life.east.must('ln -sf "$CAIRN" bin/cairn; hash -r');
    // The last release has broken these promises, and no change of this one can help that.
    life.failures.length = 0;
    await life.east.restart();
    if (life.west) {
      await life.shell.run(`stop ${COPIES}`);
      await life.west.restart();
      await startCopies(life, life.west);
    }
    await checkHealing(life);
  },
};

export async function found(life: Life, founding: Founding, isUpgraded: boolean): Promise<void> {
  const { east } = life;
  east.hasTls = founding.hasTls;
  const dice = new Dice(founding.seed);
  if (isUpgraded) await east.must('ln -sf "$LAST_CAIRN" bin/cairn');
  for (let at = 0; at < founding.nodeCount; at++)
    await east.addMachine(founding.hasZones ? ZONES[at % ZONES.length] : null);
  if (founding.declares || east.style === "server") declareKey(life, dice);
  if (founding.declares) {
    declareUser(life, dice);
    declareBucket(life, "site", dice.chance("public", 0.6));
  }
  if (east.style === "prepared" || east.style === "up") {
    await east.must(
      east.style === "up"
        ? `cairn up --data prepared --nodes ${founding.nodeCount} --run true --timeout 90s`
        : `cairn node init --dir prepared --tls off --hosts ${east.machines.map(({ host }) => host).join()}`,
    );
    for (const { name, id } of east.machines) await east.must(`cp -a prepared/${name}/. ${id}`);
    await east.must("rm -r prepared");
  }
  await east.start(...east.machines);
  if (east.style === "prepared") await life.cairn(`log init --cluster ${east.machines[0]?.dir}`);
  await checkHealing(life);
}
