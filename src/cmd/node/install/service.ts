/**
 * The systemd service of `cairn node install`: reading its unit and environment file, and asking
 * systemd about it.
 */

import { existsSync, readFileSync, statSync } from "node:fs";
import { EngineError } from "../../../engine/base/errors.ts";
import { parseErrorBody, parseObject } from "../../../engine/calls/http-answer.ts";
import { HELD_KEYS_VARIABLE } from "../../../engine/config/seal/keys.ts";
import { UNIT_PATH, type Variables } from "../../../engine/operations/install/choices.ts";
import type { ServiceState } from "../../../engine/operations/install/steps.ts";
import { CONFIG_LIMIT, readTextSync } from "../../../engine/os/read-whole.ts";
import { unitText } from "../unit.ts";
import { variablesIn } from "../variables-file.ts";

/** The lines of a unit that depend on the machine's mounts or the node's ports, and comments. */
const VARYING_LINE =
  /^(#|$|RequiresMountsFor=|AmbientCapabilities=CAP_NET_BIND_SERVICE$|(Wants|After)=.*\.mount$)/;
/** Commands that are run here see none of the caller's settings. */
const CHILD_ENVIRONMENT = Object.entries(process.env).filter(([name]) => !/^CAIRN_/.test(name));
const heldSealKeys = (): Variables => ({
  [HELD_KEYS_VARIABLE]: process.env[HELD_KEYS_VARIABLE] ?? "",
});

export type InstalledUnit = {
  /** The words of `ExecStart`, beginning with the binary. */
  readonly words: readonly string[];
  readonly dir: string;
  readonly user: string;
  readonly envFile: string | null;
  /** Whether it has more than `node unit` and `node install` write. Such a unit is never replaced. */
  readonly isEdited: boolean;
};

/** The first format of the `cluster` service whose releases all open the sealed files in /etc/cairn. */
const SEALED_FILES_FORMAT = 10;

/** Whether a cluster can no longer go back to 0.10.0, which would not open those files. */
export const opensSealedFiles = (formats: { isFinalized: boolean; release: number }): boolean =>
  formats.isFinalized && formats.release >= SEALED_FILES_FORMAT;

export const hasSystemd = (): boolean => existsSync("/run/systemd/system");
export const readSmallFile = (path: string): string | null => readTextSync(path, CONFIG_LIMIT);

/** Runs a program to its end, and returns its output. Throws FAILED, with that output. */
export function runTool(...words: string[]): string {
  const [program = "", ...rest] = words;
  const path = Bun.which(program, { PATH: `${process.env["PATH"]}:/usr/sbin:/sbin` });
  if (path === null) throw new EngineError("FAILED", `this machine has no program ${program}`);
  const env = {
    ...Object.fromEntries(CHILD_ENVIRONMENT),
    ...(path === process.execPath && heldSealKeys()),
  };
  const { success, stdout, stderr } = Bun.spawnSync([path, ...rest], { env });
  if (success) return stdout.toString().trim();
  throw new EngineError("FAILED", `${words.join(" ")} failed: ${stderr.toString().trim()}`);
}

/** Like `runTool`, but returns null for a failure. */
export function tryTool(...words: string[]): string | null {
  try {
    return runTool(...words);
  } catch {
    return null;
  }
}

/** Runs a command of this binary, which trusts `caPath` if given. Returns its error's message, or null if it succeeds. */
export function failureOf(words: readonly string[], caPath: string | null): string | null {
  const env = {
    ...Object.fromEntries(CHILD_ENVIRONMENT),
    ...heldSealKeys(),
    ...(caPath && { CAIRN_CA: caPath }),
  };
  const { success, stdout, stderr } = Bun.spawnSync([process.execPath, ...words, "--json"], {
    env,
  });
  return success
    ? null
    : (parseErrorBody(parseObject(stdout))?.message ?? stderr.toString().trim());
}

export const isServing = (dir: string): boolean =>
  tryTool(process.execPath, "node", "probe", "--cluster", dir) !== null;

/** Reads a unit that `node unit` printed. Throws BAD_CONFIG for one that names no directory. */
export function parseUnit(text: string): InstalledUnit {
  const last = (key: string): string | undefined =>
    [...text.matchAll(new RegExp(`^${key}=[-:]?(.*)$`, "gm"))].at(-1)?.[1]?.replaceAll("%%", "%");
  const words = (last("ExecStart")?.match(/"(?:\\"|[^"])*"|\S+/g) ?? []).map((word) =>
    word.replace(/^"(.*)"$/, "$1").replaceAll('\\"', '"'),
  );
  const dir = words[4];
  if (words.slice(1, 4).join(" ") !== "node run --dir" || dir === undefined)
    throw new EngineError(
      "BAD_CONFIG",
      `${UNIT_PATH} does not come from \`cairn node unit\`: move it away, and give the node's directory with --dir`,
    );
  const unit = { words, dir, user: last("User") ?? "0", envFile: last("EnvironmentFile") ?? null };
  const usual = unitText({ ...unit, disks: [], ports: [] }).split("\n");
  const isEdited =
    words.slice(5).some((word) => !/^--[\w-]+=$/.test(word)) ||
    text.split("\n").some((line) => !VARYING_LINE.test(line) && !usual.includes(line));
  return { ...unit, isEdited };
}

export const serviceProperties = (): Variables =>
  variablesIn(
    runTool(
      ..."systemctl show cairn -p MainPID,ActiveState,StatusText".split(" "),
      ..."-p UnitFileState,NeedDaemonReload,LoadState".split(" "),
    ),
  );

export function isSameFile(one: string, other: string): boolean {
  const [a, b] = [one, other].map((path) => statSync(path, { throwIfNoEntry: false }));
  return a !== undefined && a.dev === b?.dev && a.ino === b.ino;
}

export function serviceState(binary: string): ServiceState {
  const { MainPID, UnitFileState, NeedDaemonReload, LoadState } = serviceProperties();
  const read = (name: string): string[] =>
    readFileSync(`/proc/${MainPID}/${name}`, "utf8").split("\0").slice(0, -1);
  return {
    isEnabled: UnitFileState === "enabled",
    needsReload: NeedDaemonReload === "yes" || LoadState !== "loaded",
    process: !existsSync(`/proc/${MainPID}/exe`)
      ? null
      : {
          hasBinary: isSameFile(`/proc/${MainPID}/exe`, binary),
          words: read("cmdline"),
          variables: Object.fromEntries(read("environ").map((each) => each.split(/=(.*)/s))),
        },
  };
}
