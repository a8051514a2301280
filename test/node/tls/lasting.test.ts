/** The rules by which a protection and a member's ports outlast a disk, without a process. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "../../../scripts/docs/pages.ts";
import { startSettingsOf } from "../../../src/cmd/node/start-options.ts";
import { nodeId } from "../../../src/engine/base/ids.ts";
import { withValues } from "../../../src/engine/config/checked-edit.ts";
import { loadSettings } from "../../../src/engine/config/config.ts";
import { markNotStarted } from "../../../src/engine/config/not-started.ts";
import { SETTINGS } from "../../../src/engine/config/settings/table.ts";
import { immediateTask, toPromise } from "../../../src/engine/host/task.ts";
import { createCluster } from "../../../src/engine/node/directory/cluster-folder.ts";
import { derivedConfig, endpointsOn } from "../../../src/engine/node/directory/derived-config.ts";
import { previewSettings } from "../../../src/engine/node/join/settings.ts";
import { admitApplicant } from "../../../src/engine/operations/join/admission.ts";
import { PreparedStart } from "../../../src/engine/operations/join/prepared.ts";
import { UNPROTECTED } from "../../../src/engine/operations/join/protection.ts";
import { Traits } from "../../../src/engine/operations/members/traits.ts";
import { putMap } from "../../../src/engine/paxos/cluster/cluster-map.ts";
import { clusterService } from "../../../src/engine/paxos/services/cluster.ts";
import { traitsRow } from "../../../src/engine/paxos/services/member-traits.ts";
import { replicatedKeys } from "../../../src/engine/store/keys.ts";
import { refused } from "../../../src/engine/wire/messages.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";

const WEBSITE = { key: "listen.website", value: '"0.0.0.0:7108"' };
const diskOf = (number: number): Uint8Array => new Uint8Array(8).fill(number);

/** The store of the members a and b, which evaluates their requests at once. */
function storeOf(format: number) {
  const rows = new Map<string, Uint8Array>();
  const members = ["a", "b"].map((id, rank) => ({ id, rank, number: rank + 1, birth: diskOf(1) }));
  const map = { version: 1, lastNumber: 2, members };
  const view = {
    get: (key: Uint8Array) => (rows.has(key.toHex()) ? { value: rows.get(key.toHex()) } : null),
  };
  const apply = ({ op, key, value }): unknown =>
    op === "put" ? rows.set(key.toHex(), value) : rows.delete(key.toHex());
  apply({ op: "put", key: replicatedKeys.serviceFormat("cluster"), value: Uint8Array.of(format) });
  const asked: string[] = [];
  const ask = (body) =>
    immediateTask(() => {
      apply(putMap(map));
      asked.push(body.kind);
      const { ops, outcome } = clusterService.evaluate({ body }, view, 2);
      for (const op of ops) apply(op);
      return outcome;
    });
  const replica = {
    map: () => map,
    chosen: (read) => read(view),
    isMember: () => true,
    hasQuorum: () => true,
  };
  const nodeOf = (self: string, own = {}): Traits =>
    new Traits(
      { self, replica, ask },
      { birth: diskOf(1), protections: [], settings: [], dropped: [], ...own },
    );
  const run = async (self: string, own = {}): Promise<Traits> => {
    const node = nodeOf(self, own);
    await toPromise(node.recordOwn());
    return node;
  };
  return { members, asked, ask, view, run };
}

test("every member's protections count once the upgrade is finalized, until it leaves", async () => {
  const old = storeOf(9);
  expect((await old.run("b", { protections: ["seal"] })).required()).toEqual(["seal"]);
  expect(old.asked).toEqual([]);

  const { run, asked, ask, members, view } = storeOf(10);
  const a = await run("a");
  for (const _ of [1, 2]) await run("b", { protections: ["seal"] });
  expect([a.required(), asked]).toEqual([["seal"], ["cluster.traits"]]);
  await expect(run("b", { birth: diskOf(7) })).rejects.toMatchObject({ code: "NODE_CHANGED" });
  members.pop();
  expect(a.required()).toEqual([]);
  await toPromise(ask({ kind: "cluster.forget", id: "b" }));
  expect(view.get(replicatedKeys.memberTraits("b"))).toBeNull();
});

test("a lost port is missing until a disk has it again, or gives it up by name", async () => {
  const { run, members } = storeOf(10);
  const onDisk = (number: number, own = {}) => {
    members[1]!.birth = diskOf(number);
    return run("b", { birth: diskOf(number), ...own });
  };
  const a = await run("a");
  await onDisk(1, { settings: [WEBSITE] });
  for (const number of [2, 2, 3]) expect((await onDisk(number)).missing()).toEqual([WEBSITE]);
  expect(a.rememberedFor("b")).toEqual([WEBSITE]);
  expect((await onDisk(3, { settings: [WEBSITE] })).missing()).toEqual([]);
  // The disk that has the port may close it.
  expect((await onDisk(3)).missing()).toEqual([]);
  await onDisk(3, { settings: [WEBSITE] });
  await onDisk(4, { dropped: [WEBSITE.key] });
  expect(a.rememberedFor("b")).toEqual([]);
});

test("the row of format 1 is read", () => {
  const hex = readFileSync(join(ROOT, "fixtures/formats/member-traits-v1/row.hex"), "utf8").trim();
  const traits = {
    birth: diskOf(1),
    protections: ["seal", "tls"],
    settings: [WEBSITE],
    missing: [],
  };
  expect(traitsRow.decode(Uint8Array.fromHex(hex))).toEqual(traits);
});

test("a disk that is known already, or hears of a protection only from the majority, is refused", async () => {
  const applicant = { id: "b", birth: diskOf(1), address: {}, protection: UNPROTECTED };
  let isRead = false;
  const admitterOf = (members: object[], protections: () => string[]) => ({
    map: () => ({ members }),
    row: () => null,
    listed: () => null,
    isPrimary: () => false,
    mark() {},
    protections,
    ask: () =>
      immediateTask(() => {
        isRead = true;
        return { kind: "cluster.is" };
      }),
  });
  for (const admitter of [
    admitterOf([applicant], () => ["seal"]),
    admitterOf([], () => (isRead ? ["seal"] : [])),
  ])
    await expect(toPromise(admitApplicant(admitter, applicant))).rejects.toThrow("are not sealed");
});

test("a copy of a prepared directory asks a member before it asks to be admitted", async () => {
  const outcomeOf = (answer: object): Promise<string> => {
    let isStopping = false;
    const start = new PreparedStart({
      ...{ name: "b", members: [{ name: "a", voter: null }], restored: null, listenMs: 0 },
      ...{ probe: { kind: "paxos.probe" }, protection: UNPROTECTED },
      ...{ monotonicMs: () => 0, mark() {}, events: { info() {}, warn() {} }, keys: () => ({}) },
      ...{ dataDirs: () => [], knowsDataDisks: () => immediateTask(() => false) },
      ...{ birth: () => diskOf(2), life: () => "reborn", setLife: () => immediateTask(() => {}) },
      pause: () => immediateTask(() => {}),
      isStopping: () => isStopping,
      onWait() {
        isStopping = true;
      },
      askProtections: () => immediateTask(() => answer),
      ask: (_, { kind }) =>
        immediateTask(() =>
          kind === "paxos.probe"
            ? { kind: "paxos.probe-reply", last: 5, birth: diskOf(1), promised: { round: 1 } }
            : { kind: "cluster.is", members: [{ id: "b", rank: 1, birth: diskOf(1) }] },
        ),
    });
    return toPromise(start.run()).then(
      () => "admitted",
      ({ code }) => code,
    );
  };
  expect(await outcomeOf({ kind: "cluster.protected", protections: ["seal"] })).toBe("BAD_CONFIG");
  expect(await outcomeOf(refused("UNAVAILABLE", "the store is closed"))).toBe("NOT_READY");
  expect(await outcomeOf({ kind: "cluster.protected", protections: [] })).toBe("admitted");
  expect(await outcomeOf(refused("UNKNOWN_REQUEST", "from 0.10.0"))).toBe("admitted");
});

async function directoryWith(values: object) {
  const folder = await emptyFolder();
  await createCluster(folder.path, { nodeCount: 1, knobs: {}, hosts: ["10.0.0.1"] });
  const dir = join(folder.path, "a");
  const path = join(dir, "config.toml");
  writeFileSync(path, withValues(readFileSync(path, "utf8"), values));
  return Object.assign(folder, { dir });
}

test("a first start gives up a protection only by an option that names it", async () => {
  await using node = await directoryWith({
    tls: { auto: true, clientCa: "ca.crt", clientCaPorts: ["s3", "nbd"] },
  });
  await markNotStarted(node.dir, ["seal"]);
  const fileOf = (text: string): string => {
    writeFileSync(join(node.path, "given.toml"), `[tls]\n${text}\n`);
    return join(node.path, "given.toml");
  };
  const outcomeOf = (options: object): Promise<string> =>
    startSettingsOf({ dir: node.dir, variables: {}, ...options })
      .then(previewSettings)
      .then(
        () => "starts",
        ({ message }) => message,
      );
  const empty = { CAIRN_SEAL_KEY: "", CAIRN_SEAL_KEY_FILE: "", CAIRN_TLS_CLIENT_CA: "" };
  for (const variables of [{}, empty])
    expect(await outcomeOf({ variables })).toContain("not sealed");
  const unsealed = { "seal-key-file": "" };
  for (const text of ['clientCa = ""\nclientCaPorts = ""', 'clientCaPorts = ["nbd"]'])
    expect(await outcomeOf({ ...unsealed, variables: empty, config: fileOf(text) })).toContain(
      'clientCaPorts = ["s3","nbd"]',
    );
  for (const options of [{}, { "tls-client-ca": "" }, { tls: "off" }])
    expect(await outcomeOf({ ...unsealed, ...options })).toBe("starts");
  // A protection in another section would need a rule in `protectionsOf`.
  const own = SETTINGS.filter(({ owner, isProtection }) => owner === "machine" && isProtection);
  expect(new Set(own.map(({ section }) => section))).toEqual(new Set(["tls"]));
});

test("a prepared node serves websites at its own address, and not at its sibling's", async () => {
  await using node = await directoryWith({ listen: { website: "10.0.0.1:7108" } });
  const sibling = await loadSettings(node.dir);
  const own = { ...sibling.self, name: nodeId("b"), ...endpointsOn("10.0.0.2", [1, 2, 3]) };
  expect(await derivedConfig(sibling, own, [])).toContain('website = "10.0.0.2:7108"');
});
