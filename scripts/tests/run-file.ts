/** Runs one file of tests in a process of its own, and reads its results from what Bun prints. */

/** For one test. A hang is then a failure with a name, and not a stuck job. */
const TEST_TIMEOUT_MS = 120_000;
/** Of what was printed before a test that failed. */
const ERROR_LINES_MAX = 60;
const RESULT_LINE = /^\((pass|fail|skip|todo)\) (.*?)(?: \[[\d.]+m?s\])?$/;
const TIMEOUT_LINE = /^\s*\^ this test timed out after /;
/** Bun's summary begins with lists that repeat the names of tests. */
const REPEATS_LINE = /^\d+ tests? (failed|skipped|todo):$/;
const SUMMARY = /(?:^ *\d+ [\w() ,]+\n)+^Ran \d+ tests? across .*\n$(?![\s\S])/m;

export type Counts = { passed: number; failed: number; skipped: number };
export type Outcome = Counts & {
  /** All that it printed. */
  readonly output: string;
  /** A text for each test or hook that failed. */
  readonly failures: readonly string[];
  readonly seconds: number;
  /** Of the process, and of those that it waited for. */
  readonly cpuSeconds: number;
};
export type How = {
  /** Words before the command, such as `nice`. */
  readonly prefix: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** Ends the process early. */
  readonly signal: AbortSignal;
};

export type Ended = Pick<Outcome, "output" | "seconds" | "cpuSeconds"> & { readonly isOk: boolean };

export async function runCommand(
  command: readonly string[],
  { prefix, env, signal }: How,
): Promise<Ended> {
  const startMs = performance.now();
  const child = Bun.spawn([...prefix, ...command], {
    env: { ...process.env, ...env },
    signal,
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
  const texts = await Promise.all([child.stdout.text(), child.stderr.text()]);
  return {
    output: Bun.stripANSI(texts.join("")),
    isOk: (await child.exited) === 0,
    seconds: (performance.now() - startMs) / 1_000,
    cpuSeconds: Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1_000_000,
  };
}

/**
 * When a test times out, Bun kills every process that the file has started, and so the cluster that
 * the later tests share. The file then runs again without that test, and the second run counts.
 */
export async function runFile(file: string, how: How, leftOut: string[] = []): Promise<Outcome> {
  const names = leftOut.map((name) => name.split(" > ").map(RegExp.escape).join(" (> )?"));
  const filter = leftOut.length === 0 ? [] : ["-t", `^(?! ?(${names.join("|")})$)`];
  const options = [`--timeout=${TEST_TIMEOUT_MS}`, "--no-orphans", "--pass-with-no-tests"];
  const ended = await runCommand(
    [process.execPath, "test", ...options, ...filter, `./${file}`],
    how,
  );
  const output = ended.output.replace(/^bun test v.*\n+/, "");
  const failed = failedIn(output);
  const late = failed.find(({ name, isTimeout }) => isTimeout && !leftOut.includes(name));
  const textOf = ({ lines }: Failed): string => [`${file}:`, ...lines].join("\n");
  if (late !== undefined && failed.at(-1) !== late) {
    const rest = await runFile(file, how, [...leftOut, late.name]);
    return {
      ...rest,
      output: `${textOf(late)}\n\nThe other tests run again without that one.\n${rest.output}`,
      failures: [textOf(late), ...rest.failures],
      failed: rest.failed + 1,
    };
  }
  const summary = SUMMARY.exec(output)?.[0];
  const count = (what: string): number =>
    Number(new RegExp(`^ *(\\d+) ${what}s?$`, "m").exec(summary ?? "")?.[1] ?? 0);
  // A crash, or a test that ends the process, leaves no summary and is one failure.
  const isBroken = !ended.isOk || summary === undefined;
  const tail = `${file}:\n${output.split("\n").slice(-ERROR_LINES_MAX).join("\n")}`;
  return {
    ...ended,
    output: output.replace(SUMMARY, ""),
    failures: isBroken && failed.length === 0 ? [tail] : failed.map(textOf),
    passed: count("pass"),
    failed: Math.max(Number(isBroken), count("fail"), count("error")),
    skipped: count("skip") + count("todo"),
  };
}

type Failed = { readonly name: string; readonly lines: string[]; isTimeout: boolean };

function failedIn(output: string): Failed[] {
  const failed: Failed[] = [];
  let said: string[] = [];
  for (const line of output.split("\n")) {
    if (REPEATS_LINE.test(line)) break;
    const last = failed.at(-1);
    if (TIMEOUT_LINE.test(line) && last !== undefined) {
      last.isTimeout = true;
      last.lines.push(line);
      continue;
    }
    said.push(line);
    const [, result, name = ""] = RESULT_LINE.exec(line) ?? [];
    if (result === "fail")
      failed.push({ name, lines: said.slice(-ERROR_LINES_MAX), isTimeout: false });
    if (result !== undefined) said = [];
  }
  return failed;
}
