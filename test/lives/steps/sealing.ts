/** Sealing the nodes' secrets, changing that key, and going back. Each takes a restart of every node. */
import { needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { checkHealing, statusOf } from "../promises/health.ts";
import { ADMIN_TOKEN } from "../site.ts";

export const writeKeys = (life: Life, keys: readonly string[]): Promise<string> =>
  life.east.must(`(umask 077 && printf '%s\\n' ${keys.join(" ")} > seal-key)`);

/** `status` must say of each node what its files show. */
async function checkSeals(life: Life): Promise<void> {
  const { east } = life;
  await checkHealing(life);
  const { nodes } = await statusOf(east);
  for (const { name, dir } of east.machines) {
    const line = `grep -rlE '^[0-9a-f]{64}$|PRIVATE KEY|${ADMIN_TOKEN}' ${dir} --exclude-dir={store,log,small,chunks,volumes,merge} --exclude='accepts.*'`;
    const isInClear = (await life.shell.ask(line)).stdout !== "";
    const isCalledSealed = nodes.find(({ id }) => id === name)?.sealKeyId != null;
    if (isInClear === isCalledSealed || isCalledSealed !== (east.sealKey !== null))
      life.fail("health is true", "seal", `${name} is not sealed as asked or as reported`, line);
  }
}

export const sealSteps: readonly Step[] = [
  {
    name: "seal the nodes, or change their key",
    commands: ["node run", "server"],
    weight: 2,
    async run(life, dice) {
      const { east } = life;
      needs(
        east.isWhole && (await life.shell.ask("cairn help node run")).stdout.includes("--seal"),
      );
      const key = dice.name("a-seal-key-of-at-least-32-characters-");
      await writeKeys(life, east.sealKey === null ? [key] : [key, east.sealKey]);
      east.sealKey = key;
      await east.restart();
      await writeKeys(life, [key]);
      await checkSeals(life);
    },
  },
  {
    name: "unseal the nodes",
    commands: ["node run"],
    weight: 0.5,
    async run(life) {
      const { east } = life;
      needs(east.isWhole && east.sealKey !== null && east.style !== "server");
      [east.sealKey, east.isUnsealing] = [null, true];
      await east.restart();
      east.isUnsealing = false;
      await checkSeals(life);
    },
  },
];
