/** Runs a life in namespaces of its own, and writes the script of one that fails. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { SHORT_RUN_SETTINGS } from "../../scripts/tests/runtime.ts";
import type { Failure } from "./life.ts";
import type { Plan, PlannedStep } from "./plan.ts";
import { PRELUDE } from "./shell.ts";
import type { Founding } from "./steps/founding.ts";

const UNSHARE = "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc";
export const TOOLS = ["ip", "jq", "curl", "qemu-io", "minio", "mc"];
const PATH = `${process.env["PATH"]}:/usr/sbin`;
/** No life takes this long unless one of its lines hangs. */
const LIFE_MS_MAX = 30 * 60_000;

export const canLive = (): boolean =>
  TOOLS.every((tool) => Bun.which(tool, { PATH }) !== null) &&
  Bun.spawnSync([...UNSHARE.split(" "), "true"]).success;

export type Binaries = { readonly binary: string; readonly last?: string | undefined };

/** A step that applied, with its lines. */
export type TakenStep = PlannedStep & { text: string };

export type LifeRecord = {
  readonly steps: readonly TakenStep[];
  readonly failures: readonly Failure[];
  readonly script: readonly string[];
  /** The end of each process's output, if a promise was broken. */
  readonly logs: string;
  readonly cpuSeconds: number;
};

export async function runLife(plan: Plan, { binary, last }: Binaries): Promise<LifeRecord> {
  const folder = mkdtempSync(join(tmpdir(), "cairn-life-"));
  try {
    const child = Bun.spawn(
      [...UNSHARE.split(" "), process.execPath, join(import.meta.dir, "child-life.ts")],
      {
        cwd: folder,
        env: {
          PATH,
          ...SHORT_RUN_SETTINGS,
          CAIRN: resolve(binary),
          ...(last && { LAST_CAIRN: resolve(last) }),
        },
        stdin: new Blob([JSON.stringify(plan)]),
        stderr: "pipe",
        timeout: LIFE_MS_MAX,
        killSignal: "SIGKILL",
      },
    );
    const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
    if ((await child.exited) !== 0)
      throw new Error(`the life of seed ${plan.founding.seed} broke off: ${stderr}`);
    return JSON.parse(stdout) as LifeRecord;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

/** Failures with the same text count as one. */
export const signatureOf = ({ promise, kind, step }: Failure): string =>
  `${promise}: ${kind}, after "${step}"`;

export type Failed = {
  readonly founding: Founding;
  readonly record: LifeRecord;
  readonly failure: Failure;
};

/** A script that runs these lines of a life in namespaces of its own. */
export const scriptOf = (title: string, lines: readonly string[]): string =>
  [
    "#!/bin/bash",
    `# ${title}. Run it as: CAIRN=/PATH/OF/cairn bash FILE`,
    `[ $$ = 1 ] || exec ${UNSHARE} bash "$(realpath "$0")"`,
    'cd "$(mktemp -d)"',
    readFileSync(PRELUDE, "utf8"),
    ...lines,
    "",
  ].join("\n");
