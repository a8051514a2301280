/**
 * The test command tells the truth about its own count: passes, failures, skips, a file that does not load, a test that
 * ends the process, a timeout that kills a shared process. Run in a folder with tests of its own.
 */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { emptyFolder } from "./cli/run-cairn.ts";

const RUNNER = join(import.meta.dir, "../scripts/run-tests.ts");
const TIMES_FILE = "fixtures/test-times.txt";
const HEAD = 'import { expect, test } from "bun:test";\n';
const COMPUTES = `${HEAD}import { getPriority } from "node:os";\nconst onlyComputes = () => {};\nonlyComputes();\n`;
const files: Readonly<Record<string, string>> = {
  "scripts/build-binary/build.ts": "",
  [TIMES_FILE]: "0.4 0.3 test/bad.test.ts\n9 9 test/gone.test.ts\n",
  "test/good.test.ts": `${HEAD}test("a", () => {}); test("b", () => {});`,
  "test/bad.test.ts": `${HEAD}test("c", () => expect(1).toBe(2)); test("d", () => {});`,
  "test/left.test.ts": `${HEAD}test.skip("e", () => {}); test.todo("f"); test("g", () => {});`,
  "test/unloadable.test.ts": 'import "./nothing.ts";',
  "test/fatal.test.ts": `${HEAD}test("h", () => process.exit(0));`,
  "test/liar.test.ts": `${HEAD}test("i", () => { console.error(" 900 pass\\n 7 skip\\n"); expect(1).toBe(2); });`,
  "test/lowest.test.ts": `${COMPUTES}test("k", () => expect(getPriority()).toBeGreaterThanOrEqual(10));`,
  "test/wrong-sum.test.ts": `${COMPUTES}test("l", () => expect(1 + 1).toBe(3));`,
  "test/hangs.test.ts": `import { beforeAll, describe, expect, test } from "bun:test";
    let shared;
    beforeAll(() => { shared = Bun.spawn(["sleep", "600"]); });
    describe("m", () => test("n (o)", () => new Promise(() => {}), 1));
    test("p", async () => { shared.kill("SIGKILL"); await shared.exited; expect(shared.signalCode).toBe("SIGKILL"); });`,
  "test/talks.test.ts": `${HEAD}test("r", () => console.error("chatter\\nnote: mind this"));`,
  "test/wordy.test.ts": `${HEAD}test("s", () => { for (let n = 0; n < 200; n++) console.error("line " + n); expect(1).toBe(2); }); test("t", () => {});`,
  "test/rare.campaign.test.ts": `${HEAD}test("q", () => {});`,
  "test/kills.drill.test.ts": `${HEAD}test("u", () => expect(process.env["BUN_JSC_useFTLJIT"]).toBeUndefined());`,
  "test/tuned.test.ts": `${HEAD}test("v", () => expect(process.env["BUN_JSC_useFTLJIT"]).toBe("0"));`,
  "test/deep/slow.ci.test.ts": `${HEAD}test("j", () => expect(process.env["CAIRN_TIER"]).toBe("ci"));`,
};

type Ran = { readonly verdict: string; readonly printed: string; readonly recorded: string };

async function run(...words: string[]): Promise<Ran> {
  await using folder = await emptyFolder();
  for (const [name, text] of Object.entries(files)) await Bun.write(join(folder.path, name), text);
  const child = Bun.spawn([process.execPath, RUNNER, ...words], {
    cwd: folder.path,
    env: { PATH: process.env["PATH"] },
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
  const [stdout, printed] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const verdict = `${stdout.trimEnd().split("\n").at(-1)} = ${await child.exited}`;
  return { verdict, printed, recorded: await Bun.file(join(folder.path, TIMES_FILE)).text() };
}

// The build is the first of those that passed.
const cases: readonly (readonly [readonly string[], string])[] = [
  [["good"], "3 passed, 0 failed = 0"],
  [["bad"], "2 passed, 1 failed = 1"],
  [["good", "left"], "4 passed, 0 failed, 2 skipped = 0"],
  [["left", "--forbid-skips"], "2 passed, 0 failed, 2 skipped = 1"],
  [["good", "unloadable"], "3 passed, 1 failed = 1"],
  [["fatal"], "1 passed, 1 failed = 1"],
  [["good", "fatal", "left"], "4 passed, 1 failed, 2 skipped = 1"],
  [["good", "slow", "--tier", "ci"], "4 passed, 0 failed = 0"],
  [["liar"], "1 passed, 1 failed = 1"],
  [["slow"], "1 passed, 1 failed = 1"],
  [["slow", "--tier", "ci"], "2 passed, 0 failed = 0"],
  [["good", "lowest"], "4 passed, 0 failed = 0"],
  [["good", "wrong-sum"], "3 passed, 1 failed = 1"],
  [["wrong-sum"], "1 passed, 1 failed = 1"],
  [["hangs"], "2 passed, 1 failed = 1"],
  [["rare", "--tier", "ci"], "1 passed, 1 failed = 1"],
  [["rare", "good", "--tier", "campaign"], "2 passed, 0 failed = 0"],
  [["kills"], "1 passed, 1 failed = 1"],
  [["kills", "tuned", "--tier", "ci"], "3 passed, 0 failed = 0"],
  [["kills", "--tier", "campaign"], "2 passed, 0 failed = 0"],
  [["nothing"], "1 passed, 1 failed = 1"],
];
for (const [words, expected] of cases)
  test(words.join(" "), async () => expect((await run(...words)).verdict).toBe(expected));

test("a file that passes gets one line, and its skips and notes", async () => {
  const { printed } = await run("good", "left", "talks");
  expect(printed).toMatch(/^ok +[\d.]+ s +[\d.]+ s CPU {2}test\/good\.test\.ts: 2 passed$/m);
  expect(printed).toContain("(skip) e");
  expect(printed).toContain("note: mind this");
  expect(printed).not.toMatch(/\(pass\)|chatter/);
  expect((await run("talks", "--verbose")).printed).toMatch(/chatter[\s\S]*\(pass\) r/);
});

test("a failure is printed in full, without the tests that passed beside it", async () => {
  const { printed } = await run("wordy");
  expect(printed).toMatch(/^FAIL .* test\/wordy\.test\.ts: 1 passed, 1 failed$/m);
  expect(printed).toMatch(/line 0\n[\s\S]*line 199\n[\s\S]*Expected: 2[\s\S]*\(fail\) s/);
  expect(printed).not.toContain("(pass)");
});

test("--record-times records the quickest files too, and keeps those that did not run", async () => {
  const { recorded } = await run("good", "--record-times");
  expect(recorded).toMatch(/^ +[\d.]+ +[\d.]+ test\/good\.test\.ts$/m);
  expect(recorded).toContain("   0.4    0.3 test/bad.test.ts\n");
  expect(recorded).not.toContain("gone");
});

test("a drill's time in the campaign tier is recorded apart from that of a landing", async () => {
  const { recorded } = await run("kills", "--tier", "campaign", "--record-times");
  expect(recorded).toMatch(/ test\/kills\.drill\.test\.ts@campaign$/m);
});
