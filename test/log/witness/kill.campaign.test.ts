import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { nextBelow, prng } from "../../../src/engine/base/prng.ts";
import { witnessedAt } from "../../../src/engine/log/format/cosignature.ts";
import { parseVkey } from "../../../src/engine/log/format/note.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { History, LOG_VKEY } from "./histories.ts";
import { startWitness } from "./process.ts";

const KILL_COUNT = 40;

test("a witness that is killed while two forks are offered cosigns only one of them", async () => {
  await using folder = await emptyFolder();
  const rng = prng(1);
  const histories = [new History("a"), new History("b")];
  const cosigned = new Map<History, number>();
  const vkeys = new Set<string>();
  for (let kills = 0; kills < KILL_COUNT; kills++) {
    await using witness = await startWitness(folder.path, LOG_VKEY);
    vkeys.add(witness.vkey);
    const floor = Math.max(0, ...cosigned.values());
    let left = 1 + nextBelow(rng, 6);
    /** Follows the witness's size, until the witness is gone. */
    const offer = async (history: History): Promise<void> => {
      for (let old = 0; ;) {
        const size = old + 1 + nextBelow(rng, 2);
        const init = { method: "POST", body: history.request(old, size) };
        const [status, text] = await fetch(`${witness.url}/add-checkpoint`, init)
          .then(async (answer) => [answer.status, await answer.text()] as const)
          .catch(() => [0, ""] as const);
        if (status === 0) return;
        expect([200, 409, 422]).toContain(status);
        if (status === 409) old = Number(text);
        expect(old).toBeGreaterThanOrEqual(floor);
        if (status !== 200) continue;
        expect(witnessedAt(history.note(size) + text, parseVkey(witness.vkey))).not.toBeNull();
        cosigned.set(history, size);
        old = size;
        if (--left === 0) setTimeout(() => witness.child.kill("SIGKILL"), nextBelow(rng, 15));
      }
    };
    await Promise.all((kills % 2 === 0 ? histories : histories.toReversed()).map(offer));
    await witness.child.exited;
    expect([witness.child.signalCode, cosigned.size, vkeys.size]).toEqual(["SIGKILL", 1, 1]);
  }
  expect(Math.max(...cosigned.values())).toBeGreaterThanOrEqual(KILL_COUNT);
  expect(readdirSync(join(folder.path, "evidence")).join()).toContain("-fork-");
}, 300_000);
