/** Which step the merge loop runs after which. The steps are a script that answers as the test says: what they do has its own tests. */
import { afterEach, expect, test } from "bun:test";
import { chmod, mkdtemp, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type LoopStep, runParallel } from "../../src/engine/node/merge/loop.ts";
import { configOf, names, P } from "../merge/fixture.ts";

/** Called as `SCRIPT main.ts merge STEP …`. Each `go` takes the step's next ending from `STEP.next`, if there is one. */
const script = (dir: string): string => `#!/bin/sh
next="${dir}/$3.next"
while read -r _; do
  changed=false; counts=; error=
  case "$(mv "$next" "$next.taken" 2>/dev/null && cat "$next.taken")" in
    changes) changed=true ;;
    resumes) counts='"resumed":1' ;;
    fails) error=',"error":{"code":"TIMEOUT","detail":"not done in time"}' ;;
    dies) exit 1 ;;
  esac
  echo "{\\"step\\":\\"$3\\",\\"changed\\":$changed,\\"counts\\":{$counts},\\"notes\\":[]$error}"
done
`;

const { execPath } = process;
afterEach(() => {
  process.execPath = execPath;
});

type Loop = {
  /** How the next run of a step ends. */
  endNext(step: string, ending: string): Promise<void>;
  /** What becomes of it: "read" where dist runs once more within five seconds, else "left". */
  readAfter(act: () => Promise<void>): Promise<string>;
};

/** The loop of one storage node and no secondary, from behind the first run of each step. */
async function looping(act: (loop: Loop) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "merge-loop-"));
  process.execPath = join(dir, "step");
  await writeFile(process.execPath, script(dir));
  await chmod(process.execPath, 0o755);
  const stop = new AbortController();
  let distributed = Promise.withResolvers<void>();
  const onResult = ({ key }: LoopStep): void => {
    if (key === "dist") distributed.resolve();
  };
  const config = configOf(P, { storages: names("a"), intervalMs: 10 });
  const loop = runParallel({
    dir,
    config,
    onResult,
    onTrouble: () => {},
    onLong: () => {},
    signal: stop.signal,
  });
  try {
    await distributed.promise;
    await act({
      endNext: async (step, ending) => {
        await writeFile(join(dir, "next"), ending);
        await rename(join(dir, "next"), join(dir, `${step}.next`));
      },
      readAfter: async (change) => {
        distributed = Promise.withResolvers();
        await change();
        return Promise.race([
          distributed.promise.then(() => "read"),
          Bun.sleep(5_000).then(() => "left"),
        ]);
      },
    });
  } finally {
    stop.abort();
    await loop;
    await rm(dir, { recursive: true });
  }
}

test("what a step may have written is read by the next one, also where it failed or died", async () => {
  await looping(async ({ endNext, readAfter }) => {
    for (const ending of ["changes", "fails", "dies"]) {
      const seen = await readAfter(async () => {
        await endNext("queue", ending);
        await endNext("fetch", "changes");
      });
      expect([ending, seen]).toEqual([ending, "read"]);
    }
  });
}, 30_000);

test("a dist that only finished what an earlier run had staged runs once more: nobody else would ask for the rest", async () => {
  await looping(async ({ endNext, readAfter }) => {
    await endNext("dist", "resumes");
    const resumed = await readAfter(async () => {
      await endNext("queue", "changes");
      await endNext("fetch", "changes");
    });
    expect([resumed, await readAfter(async () => {})]).toEqual(["read", "read"]);
  });
}, 30_000);
