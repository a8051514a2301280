/**
 * Runs the `console` blocks of each page of the manual against the compiled binary, in one shell and an empty directory.
 * A page that mentions `cairn up --data cluster` gets that cluster. Output must match, apart from what `masks.ts` hides,
 * and `…` stands for any text. A command must succeed unless the page shows an error.
 */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { MANUAL_ROOT, ROOT, readPages, type Step, stepsIn } from "../../scripts/docs/pages.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";
import { keepFitting, withoutSlowParts } from "../cli/transcript.ts";
import { masked, withoutProgress } from "./masks.ts";

const UP = /cairn up --data cluster( --no-merge)?/;
const TOOLS = ["curl", "qemu-io"];
const PAGE_SECONDS_MAX = 100;
/** The working directory in the output that the pages show. */
const SHOWN_FOLDER = "/tmp/demo";
/** ASCII record separator: no example prints it. */
const SEPARATOR = "\x1e";
const STOP_JOBS = "trap 'kill $(jobs -p) 2> /dev/null; wait' EXIT";
/** `up --run` sets the variables that the pages use. One that shows `cairn env` must do without. */
const UNSET = "unset ADMIN_URL LOG_URL LOG_VKEY NBD_URI S3_ENDPOINT ETCDCTL_ENDPOINTS";

/** A printed line that differs from the page's only in what varies is returned as the page has it. */
function asShown({ command, output }: Step, printed: readonly string[]): string[] {
  return keepFitting(output, printed).map((line, index) => {
    const shown = output[index] ?? line;
    return masked(command, shown) === masked(command, line) ? shown : line;
  });
}

async function play(steps: readonly Step[], up: string | undefined): Promise<Step[]> {
  await using folder = await emptyFolder();
  const lines = steps.map(({ command }) => `${command}\nprintf '${SEPARATOR}%s${SEPARATOR}' $?`);
  const unset = steps.some(({ command }) => command.includes("cairn env")) ? [UNSET] : [];
  const script = ["exec 2>&1", "unset CAIRN_CLUSTER", STOP_JOBS, ...unset, ...lines].join("\n");
  writeFileSync(join(folder.path, "page.sh"), script);
  const run = `timeout ${PAGE_SECONDS_MAX} bash page.sh`;
  const { stdout } = await shell(up !== undefined ? `${up} --run '${run}'` : run, {
    folder: folder.path,
  });
  const parts = stdout.replaceAll(folder.path, SHOWN_FOLDER).split(SEPARATOR);
  return steps.map((step, index) => {
    const { command } = step;
    const text = withoutSlowParts(parts[2 * index] ?? "");
    const printed = withoutProgress(command, text).trimEnd();
    return {
      command,
      output: asShown(step, printed === "" ? [] : printed.split("\n")),
      ok: parts[2 * index + 1] === "0",
    };
  });
}

/** Wording may change between releases. Success, error codes, JSON and lines of one word may not. */
function promised(step: Step): Step {
  if (MANUAL_ROOT === ROOT) return step;
  const output = step.output.flatMap(
    (line) => /^(error\[\w+\]|\{.*|[^\s…]+$)/.exec(line)?.[0] ?? [],
  );
  return { ...step, output };
}

for (const { path, text } of readPages(MANUAL_ROOT)) {
  const steps = stepsIn(text);
  if (steps.length === 0) continue;
  const tools = TOOLS.filter((tool) => steps.some(({ command }) => command.includes(`${tool} `)));
  test.skipIf(tools.some((tool) => Bun.which(tool) === null))(
    `the examples of ${path} work as shown${tools.map((tool) => ` (needs ${tool})`).join("")}`,
    async () => {
      const played = await play(steps, UP.exec(text)?.[0]);
      expect(played.map(promised)).toEqual(steps.map(promised));
    },
    (PAGE_SECONDS_MAX + 30) * 1_000,
  );
}
