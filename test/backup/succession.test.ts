/** The verdict on a restore, and a node's side of the take-over, without processes. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { immediateTask, toPromise } from "../../src/engine/host/task.ts";
import {
  followRestored,
  sealSaved,
  type TakeOverParts,
  takeOver,
} from "../../src/engine/operations/restored/take-over.ts";
import {
  oldClusterSign,
  type Sighting,
  trialReason,
} from "../../src/engine/operations/restored/verdict.ts";
import { random } from "../../src/engine/os/random.ts";
import {
  decideRestored,
  type RestoredRow,
  restoredRow,
} from "../../src/engine/paxos/services/restored.ts";
import type { View } from "../../src/engine/paxos/services/view.ts";
import { Keyring } from "../../src/engine/s3/policy/keys.ts";
import type { Answer } from "../../src/engine/wire/messages.ts";

const [OLD_ID, OWN_ID] = ["aa".repeat(32), "bb".repeat(32)];
const OLD = {
  ids: [OLD_ID],
  vkeys: ["log+1+key"],
  admins: ["alpha:7102"],
  logs: ["alpha:7103"],
  publicUrls: ["https://s3.example"],
};
const SILENT: Sighting = { address: "alpha:7102", clusterId: null };
const SETTINGS = {
  "requests.webhook": "https://hooks.example",
  "webhook.orders.endpoint": "https://orders.example",
  "webhook.orders.authToken": "token",
};
const DONE: Answer = { kind: "cluster.is", version: 1, members: [] };

test("only a restore onto named machines can be a successor", () => {
  expect(trialReason({ asksForTrial: false, hasMachines: true })).toBeNull();
  expect(trialReason({ asksForTrial: false, hasMachines: false })).toContain("--peers");
  expect(trialReason({ asksForTrial: true, hasMachines: true })).toContain("--trial");
});

test.each([
  [{}, false],
  [{ clusterId: OLD_ID }, true],
  [{ takesRootKey: true }, true],
  [{ hasLogKey: true }, true],
  [{ wantsCertificate: true }, true],
  [{ clusterId: OWN_ID, takesRootKey: true }, false],
])("the old cluster answers if an address shows %j: %p", (seen, answers) => {
  expect(oldClusterSign(OLD, [SILENT, { ...SILENT, ...seen }], OWN_ID) !== null).toBe(answers);
});

/** One node of a trial, with its row. */
function trialNode() {
  const keyring = new Keyring(random(32));
  const saved = sealSaved({ rootKey: null, settings: SETTINGS }, keyring, random);
  const state = {
    keyring,
    row: restoredRow.encode({ old: OLD, isTrial: true, saved }),
    runsAsTrial: true,
    sightings: [SILENT],
    stated: [] as string[],
    adopted: {} as object,
  };
  const view = { get: () => ({ value: state.row, version: 1 }) } as unknown as View;
  const parts: TakeOverParts = {
    clusterId: OWN_ID,
    random,
    replica: { chosen: (read) => read(view, 1) },
    keyring: () => state.keyring,
    ask: (request) =>
      immediateTask(() => {
        if (request.kind !== "cluster.restored") return DONE;
        for (const op of decideRestored(request, view, DONE).ops)
          if (op.op === "put") state.row = op.value;
        return DONE;
      }),
    lookFor: () => immediateTask(() => state.sightings),
    statedKeys: () => immediateTask(() => state.stated),
    set: (settings) =>
      immediateTask(() => {
        state.adopted = settings;
      }),
    runsAsTrial: () => state.runsAsTrial,
    stopRunningAsTrial: () =>
      immediateTask(() => {
        state.runsAsTrial = false;
      }),
  };
  return { state, parts, row: (): RestoredRow => restoredRow.decode(state.row) };
}

test("a take-over is refused while the old cluster answers, and is final afterwards", async () => {
  const { state, parts, row } = trialNode();
  const { saved } = row();
  state.sightings = [{ ...SILENT, clusterId: OLD_ID }];
  await expect(toPromise(takeOver(parts, false))).rejects.toMatchObject({ code: "NOT_ALLOWED" });
  state.sightings = [SILENT];
  await toPromise(takeOver(parts, true));
  await toPromise(followRestored(parts));
  expect([row().isTrial, state.runsAsTrial, state.adopted]).toEqual([true, true, {}]);
  expect(await toPromise(takeOver(parts, false))).toMatchObject({ source: OLD_ID, wasTrial: true });
  expect([row().isTrial, state.runsAsTrial, state.adopted]).toEqual([false, false, SETTINGS]);
  await toPromise(parts.ask({ kind: "cluster.restored", saved }));
  expect(await toPromise(takeOver(parts, false))).toMatchObject({ hadTakenOver: true });
});

test("a destination that the cluster states wins, and gets no saved token", async () => {
  const { state, parts } = trialNode();
  state.stated = ["webhook.orders.endpoint", "requests.reads"];
  await toPromise(takeOver(parts, false));
  expect(Object.keys(state.adopted)).toEqual(["requests.webhook"]);
});

test("after a rotation, only the new secret opens the saved settings", async () => {
  const { state, parts, row } = trialNode();
  const next = random(32);
  state.keyring = new Keyring(next, [state.keyring.secret]);
  await toPromise(followRestored(parts));
  expect(row().isTrial).toBe(true);
  state.keyring = new Keyring(next);
  await toPromise(takeOver(parts, false));
  expect(state.adopted).toEqual(SETTINGS);
});

test("the row in fixtures/formats/restored-cluster-v1 is read", () => {
  const path = join(import.meta.dir, "../../fixtures/formats/restored-cluster-v1/row.hex");
  expect(restoredRow.decode(Uint8Array.fromHex(readFileSync(path, "utf8").trim()))).toEqual({
    old: OLD,
    isTrial: true,
    saved: Uint8Array.of(1, 2, 3),
  });
});
