/** What the cluster claims of itself, which the third promise tries, and the fourth promise: it heals. */
import type { Life } from "../life.ts";
import { answerText, patiently, sendS3, sendWithToken } from "../requests.ts";
import { ADMIN_TOKEN, type Site, Stuck } from "../site.ts";

/** The fields of `cairn status --json` that a life reads. */
export type Status = {
  readonly state: string;
  readonly problems: readonly unknown[];
  readonly awaitsFinalize: boolean;
  readonly nodes: readonly {
    readonly id: string;
    readonly state: string;
    readonly sealKeyId?: string | null;
  }[];
  readonly quorums: readonly {
    readonly name: string;
    readonly members: readonly string[];
    readonly margin: number;
  }[];
  readonly volumes:
    | readonly {
        readonly writeQuorum: number;
        readonly mirrors: readonly { readonly state: string; readonly reason: string | null }[];
      }[]
    | null;
  readonly log: { readonly primary: string };
  readonly s3: {
    readonly lossesSurvived: number | null;
    readonly coding: { readonly isReviewing: boolean };
  } | null;
  readonly zones?: readonly { readonly nodes: readonly string[]; readonly survives: boolean }[];
};

async function askStatus(site: Site): Promise<Status | null> {
  const { status, body } = await sendWithToken(ADMIN_TOKEN, `${site.url("admin")}/overview`);
  return status === 200 ? (JSON.parse(String(body)) as Status) : null;
}

/** The status, once it has noticed which nodes run, and says what is wanted or has had its time. */
export async function statusOf(
  site: Site,
  isWanted: (status: Status) => boolean = () => true,
  withinMs?: number,
): Promise<Status> {
  const isCurrent = ({ nodes }: Status): boolean =>
    site.machines.every(
      ({ name, isUp }) => isUp === nodes.some(({ id, state }) => id === name && state === "ready"),
    );
  const status = await patiently(
    () => askStatus(site),
    (each) => each !== null && isCurrent(each) && isWanted(each),
    withinMs,
  );
  if (status === null) throw new Stuck(`${site.name} has no status`);
  return status;
}

/** How many further nodes the status says that all stored data can do without. The log's roles move by themselves. */
export function marginOf({ quorums, volumes }: Status): number {
  if (volumes === null) return 0;
  const ofVolumes = volumes.map(
    ({ mirrors, writeQuorum }) =>
      mirrors.filter(({ state, reason }) => state === "clean" && !reason).length - writeQuorum,
  );
  const ofServices = quorums.filter(({ name }) => !name.startsWith("log"));
  return Math.min(...ofServices.map(({ margin }) => margin), ...ofVolumes);
}

const isHealthy = ({ state }: Status): boolean => state === "healthy";

/** While no accident lasts, the cluster gets healthy, by itself or by the lines that `doctor` names. */
export async function checkHealing(life: Life): Promise<void> {
  const { east, shell } = life;
  if (east.isWhole) {
    life.promiseOfData = "reads back";
    shell.note("eventually cairn status");
    let status = await statusOf(east, isHealthy);
    if (!isHealthy(status) && (await followDoctor(life))) status = await statusOf(east, isHealthy);
    if (!isHealthy(status))
      throw new Stuck(`it stays ${status.state}: ${JSON.stringify(status.problems)}`);
  }
  await checkWrites(life);
}

async function followDoctor(life: Life): Promise<boolean> {
  const { stdout } = await life.cairn("doctor --json");
  const { findings = [] } = JSON.parse(stdout || "{}") as { findings?: { fix: string }[] };
  const lines = findings.flatMap(({ fix }) => /`cairn ([^`A-Z]+)`/.exec(fix)?.[1] ?? []);
  for (const line of new Set(lines)) await life.cairn(`${line} --yes`);
  return lines.length > 0;
}

/** An object needs two nodes with room, or the only one. */
async function checkWrites(life: Life): Promise<void> {
  const { east } = life;
  if (east.up.filter(({ isFull }) => !isFull).length < Math.min(2, east.machines.length)) return;
  const [bucket] = [...life.notes.buckets.keys()].filter((name) => !name.startsWith("old-"));
  if (bucket === undefined) return;
  const url = (): string => `${east.url("s3")}/${bucket}/probe`;
  const write = () => sendS3(east.root, url(), { method: "PUT", body: "probe ".repeat(20_000) });
  const answer = await patiently(write, ({ status }) => status === 200);
  await sendS3(east.root, url(), { method: "DELETE" });
  const line = `seq 30000 | cairn s3 put - ${bucket}/probe`;
  if (answer.status !== 200)
    life.fail("heals", "it takes no write", `a write gets ${answerText(answer)}`, line);
}
