/**
 * Evaluation against one map and one command at a time: whatever waits, in batches as they come,
 * keys, versions and outcomes are those of a store that does one command after the other in the
 * order they were taken.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { compareBytes, fromUtf8, toHex, utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { CLIENT, type NodeId } from "../../src/engine/base/ids.ts";
import {
  decodeMap,
  findVoter,
  memberAddressRow,
  memberKeysRow,
  putMap,
} from "../../src/engine/paxos/cluster/cluster-map.ts";
import type { PaxosCommand } from "../../src/engine/paxos/services/command.ts";
import { kvService } from "../../src/engine/paxos/services/kv.ts";
import { evaluate, PROPOSAL_OPS_MAX } from "../../src/engine/paxos/services/services.ts";
import type { View, ViewValue } from "../../src/engine/paxos/services/view.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import type { RequestOf, WireRequest } from "../../src/engine/wire/messages.ts";
import { KV_ROWS_MAX } from "../../src/engine/wire/paxos-messages.ts";
import { services } from "./replica-bench.ts";

class MapView implements View {
  readonly rows = new Map<string, ViewValue>();
  get(key: Uint8Array): ViewValue | null {
    return this.rows.get(toHex(key)) ?? null;
  }
  range(from: Uint8Array, to: Uint8Array): readonly (ViewValue & { readonly key: Uint8Array })[] {
    const rows = [...this.rows]
      .map(([key, found]) => ({ key: Uint8Array.fromHex(key), ...found }))
      .sort((a, b) => compareBytes(a.key, b.key));
    return rows.filter(({ key }) => compareBytes(from, key) <= 0 && compareBytes(key, to) < 0);
  }
}

const command = fc.record({
  verb: fc.constantFrom("put", "put", "delete", "boot"),
  key: fc.constantFrom("a", "b", "c"),
  ifMatch: fc.option(fc.integer({ min: 0, max: 6 }), { freq: 3 }),
  ifNoneMatch: fc.boolean(),
});

test("batches do what one command after the other would have done", async () => {
  await fc.assert(
    fc.property(fc.array(command, { maxLength: 40, size: "max" }), (list) => {
      const view = new MapView();
      const bodies = list.map(({ verb, key, ifMatch, ifNoneMatch }, at): WireRequest => {
        if (verb === "boot") return { kind: "cluster.boot", id: key };
        if (verb === "delete") return { kind: "kv.delete", key: utf8(key), ifMatch };
        return { kind: "kv.put", key: utf8(key), value: utf8(String(at)), ifMatch, ifNoneMatch };
      });
      let queue = bodies.map(
        (body, id): PaxosCommand => ({ id, isForwarded: false, deadlineMs: 0, from: CLIENT, body }),
      );
      const oracle = new Map<string, { value: string; version: number }>();
      const boots = new Map<string, number>();
      for (let version = 1; queue.length > 0; version++) {
        const { operations, outcomes, left } = evaluate(services, queue, view, version);
        expect(outcomes.length).toBeGreaterThan(0);
        for (const { id, body: outcome } of outcomes) {
          const body = bodies[id]!;
          if (body.kind === "cluster.boot") {
            boots.set(body.id, (boots.get(body.id) ?? 0) + 1);
            expect(outcome).toEqual({ kind: "cluster.booted", boot: boots.get(body.id)!, version });
            continue;
          }
          if (body.kind !== "kv.put" && body.kind !== "kv.delete")
            throw new Error("only these are asked");
          const known = oracle.get(fromUtf8(body.key));
          const isRefused =
            (body.ifMatch !== null &&
              (known === undefined || (body.ifMatch !== 0 && body.ifMatch !== known.version))) ||
            (body.kind === "kv.put" && body.ifNoneMatch && known !== undefined);
          if (isRefused)
            expect(outcome).toEqual({
              kind: "kv.conflict",
              version: known?.version ?? 0,
              readVersion: version - 1,
            });
          else expect(outcome.kind).toBe("kv.written");
          if (isRefused) continue;
          if (body.kind === "kv.put")
            oracle.set(fromUtf8(body.key), { value: fromUtf8(body.value), version });
          else oracle.delete(fromUtf8(body.key));
        }
        const keys = operations.map((op) => toHex(op.key));
        expect(new Set(keys).size).toBe(keys.length); // one write a key a version
        for (const op of operations) {
          if (op.op === "put") view.rows.set(toHex(op.key), { value: op.value, version });
          else view.rows.delete(toHex(op.key));
        }
        queue = left;
      }
      for (const key of ["a", "b", "c"]) {
        const found = view.get(replicatedKeys.kv(utf8(key)));
        const wanted = oracle.get(key);
        expect(
          found === null ? undefined : { value: fromUtf8(found.value), version: found.version },
        ).toEqual(wanted as NonNullable<typeof wanted>);
      }
    }),
    { numRuns: 300 },
  );
});

test("a proposal is bounded in operations and bytes, and a change of members travels alone", () => {
  const put = (id: number, bytes: number): PaxosCommand => ({
    id,
    isForwarded: false,
    deadlineMs: 0,
    from: CLIENT,
    body: {
      kind: "kv.put",
      key: utf8(`k${id}`),
      value: new Uint8Array(bytes),
      ifMatch: null,
      ifNoneMatch: false,
    },
  });
  const view = new MapView();
  const many = evaluate(
    services,
    Array.from({ length: 3_000 }, (_, id) => put(id, 1)),
    view,
    1,
  );
  expect(many.operations.length).toBeLessThanOrEqual(PROPOSAL_OPS_MAX);
  expect(many.outcomes.length + many.left.length).toBe(3_000);
  const large = evaluate(services, [put(0, 600_000), put(1, 600_000), put(2, 10)], view, 1);
  expect(large.outcomes.map(({ id }) => id)).toEqual([0, 2]);
  const change: PaxosCommand = {
    ...put(9, 0),
    body: { kind: "cluster.change", what: "remove", id: "x", rank: 0, birth: new Uint8Array(8) },
  };
  expect(
    evaluate(services, [put(0, 1), change, put(1, 1)], view, 1).left.map(({ id }) => id),
  ).toEqual([9, 1]);
});

const bodyOf = (body: WireRequest): PaxosCommand => ({
  id: 0,
  isForwarded: false,
  deadlineMs: 0,
  from: CLIENT,
  body,
});

test("a list returns the rows of its prefix, up to the requested count and the answer's size", () => {
  const view = new MapView();
  const put = (key: Uint8Array, bytes = 1): void =>
    void view.rows.set(toHex(replicatedKeys.kv(key)), { value: new Uint8Array(bytes), version: 1 });
  for (const key of ["a/1", "b/1", "b/2", "b/3", "c/1"]) put(utf8(key));
  const list = (prefix: Uint8Array, after: string | null, limit: number): unknown => {
    const said = kvService.read(
      {
        kind: "kv.scan",
        prefix,
        after: after === null ? null : utf8(after),
        limit,
        local: false,
        minVersion: 0,
      },
      view,
      1,
    );
    return said.kind === "kv.rows"
      ? [said.rows.map(({ key }) => String.fromCharCode(...key)).join(), said.more]
      : said;
  };
  expect(list(utf8("b/"), null, 0)).toEqual(["b/1,b/2,b/3", false]);
  expect(list(utf8("b/"), null, 2)).toEqual(["b/1,b/2", true]);
  expect(list(utf8("b/"), "b/1", 9)).toEqual(["b/2,b/3", false]);
  expect(list(utf8("b/"), "a", 9)).toEqual(["b/1,b/2,b/3", false]); // nothing before the prefix
  for (const key of [Uint8Array.of(0xff), Uint8Array.of(0xff, 0xff, 1)]) put(key);
  expect(list(Uint8Array.of(0xff), null, 0)).toEqual(["\xff,\xff\xff\x01", false]);
  for (let at = 0; at < 6; at++) put(utf8(`large/${at}`), 1_000_000);
  expect(list(utf8("large/"), null, 0)).toEqual(["large/0,large/1,large/2,large/3", true]);
  for (let at = 0; at <= KV_ROWS_MAX; at++) put(utf8(`many/${at}`));
  for (const limit of [0, KV_ROWS_MAX + 1])
    expect(
      kvService.read(
        { kind: "kv.scan", prefix: utf8("many/"), after: null, limit, local: false, minVersion: 0 },
        view,
        1,
      ),
    ).toMatchObject({
      rows: { length: KV_ROWS_MAX },
      more: true,
    });
});

test("a deletion of what is not there writes nothing", () => {
  const { operations, outcomes } = evaluate(
    services,
    [bodyOf({ kind: "kv.delete", key: utf8("x"), ifMatch: null })],
    new MapView(),
    9,
  );
  expect([operations, outcomes[0]?.body]).toEqual([[], { kind: "kv.written", version: 8 }]);
});

/** Nodes of two numbers have nothing alike. */
function inviteOf(id: string, number: number): RequestOf<"cluster.invite"> {
  const [key, birth] = [new Uint8Array(32).fill(number), new Uint8Array(8).fill(number)];
  const address = { peer: `h${number}:1`, log: `h${number}:2`, admin: `h${number}:3` };
  return {
    kind: "cluster.invite",
    id,
    rank: 0,
    address,
    birth,
    key,
    cosignerKey: key,
    receiptKey: key,
  };
}

test("a map holds one to 26 members, each once", () => {
  const view = new MapView();
  const birth = new Uint8Array(8);
  const ask = (body: WireRequest, count: number): string => {
    const members = Array.from({ length: count }, (_, at) => ({
      id: `m${at}` as NodeId,
      number: at + 1,
      rank: at,
      birth,
    }));
    const op = putMap({ version: 1, lastNumber: count, members });
    if (op.op === "put") view.rows.set(toHex(op.key), { value: op.value, version: 1 });
    const { outcomes } = evaluate(services, [bodyOf(body)], view, 2);
    const said = outcomes[0]?.body;
    return said?.kind === "refused" ? said.code : (said?.kind ?? "nothing");
  };
  const change = (what: string, id: string, count: number): string =>
    ask({ kind: "cluster.change", what, id, rank: 0, birth }, count);
  expect([change("add", "x", 25), change("add", "x", 26), change("add", "m1", 3)]).toEqual([
    "cluster.is",
    "USAGE",
    "NODE_EXISTS",
  ]);
  expect([change("remove", "m0", 2), change("remove", "m0", 1), change("remove", "x", 2)]).toEqual([
    "cluster.is",
    "USAGE",
    "UNKNOWN_NODE",
  ]);
  expect([change("replace", "x", 2), change("rename", "m0", 2)]).toEqual(["UNKNOWN_NODE", "USAGE"]);
  const told = [inviteOf("x", 1), inviteOf("m1", 1), { kind: "cluster.forget", id: "x" } as const];
  expect(told.map((body) => ask(body, 26))).toEqual(["USAGE", "NODE_EXISTS", "cluster.is"]);
});

test("an invited node that has not joined can be uninvited, without affecting others", () => {
  const view = new MapView();
  const birth = new Uint8Array(8);
  const map = putMap({
    version: 1,
    lastNumber: 1,
    members: [{ id: "a" as NodeId, number: 1, rank: 1, birth }],
  });
  const apply = (ops: readonly Op[]): void => {
    for (const op of ops) {
      if (op.op === "put") view.rows.set(toHex(op.key), { value: op.value, version: 1 });
      else view.rows.delete(toHex(op.key));
    }
  };
  apply([map]);
  const ask = (what: string): string => {
    const { operations, outcomes } = evaluate(
      services,
      [bodyOf({ kind: "cluster.change", what, id: "d", rank: 2, birth })],
      view,
      2,
    );
    apply(operations);
    const said = outcomes[0]?.body;
    return said?.kind === "refused" ? said.code : String(said?.kind);
  };
  expect([ask("add"), ask("remove"), ask("join"), ask("remove")]).toEqual([
    "cluster.is",
    "cluster.is",
    "NOT_ALLOWED",
    "UNKNOWN_NODE",
  ]);
  expect(view.get(replicatedKeys.clusterMap())?.value).toEqual(
    map.op === "put" ? map.value : new Uint8Array(0),
  );
});

const [d, e] = [inviteOf("d", 1), inviteOf("e", 2)];
const changeOfD = (what: string): WireRequest => ({
  kind: "cluster.change",
  what,
  id: "d",
  rank: 0,
  birth: d.birth,
});
const removal = changeOfD("remove");
const CLASH = "NODE_EXISTS, 0 rows";

/** What each is told by a cluster of one, and the rows in the end. */
function decide(...bodies: WireRequest[]): { readonly said: string[]; readonly view: View } {
  const view = new MapView();
  const said: string[] = [];
  const apply = (op: Op): unknown =>
    op.op === "put"
      ? view.rows.set(toHex(op.key), { value: op.value, version: 1 })
      : view.rows.delete(toHex(op.key));
  apply(
    putMap({
      version: 1,
      lastNumber: 1,
      members: [{ id: "a" as NodeId, number: 1, rank: 1, birth: new Uint8Array(8) }],
    }),
  );
  for (let queue = bodies.map(bodyOf); queue.length > 0;) {
    const { operations, outcomes, left } = evaluate(services, queue, view, 2);
    for (const op of operations) apply(op);
    for (const { body } of outcomes)
      said.push(body.kind === "refused" ? `${body.code}, ${operations.length} rows` : "done");
    queue = left;
  }
  return { said, view };
}
const decided = (...bodies: WireRequest[]): string[] => decide(...bodies).said;

test("of two that are invited together with one name, address or key, the second is refused until the first is removed", () => {
  expect(decided(d, e, d)).toEqual(["done", "done", "done"]);
  for (const second of [
    { ...e, id: "d" },
    { ...e, address: d.address },
    { ...e, key: d.key },
  ])
    expect(decided(d, second, removal, second)).toEqual(["done", CLASH, "done", "done"]);
});

test("a node that is invited between the two steps of a removal keeps its address", () => {
  const addressAfter = (...between: WireRequest[]): unknown => {
    const { view } = decide(d, removal, ...between, { kind: "cluster.forget", id: "d" });
    return memberAddressRow.decode(view.get(replicatedKeys.memberAddress("d"))!.value).address;
  };
  expect([addressAfter(), addressAfter(d), addressAfter(d, changeOfD("join"))]).toEqual([
    null,
    d.address,
    d.address,
  ]);
});

test("the same disk is invited again only with the same addresses and keys", () => {
  for (const second of [
    { ...d, address: { ...d.address, peer: e.address.peer } },
    { ...d, address: { ...d.address, admin: e.address.admin } },
    { ...d, key: e.key },
    { ...d, receiptKey: e.key },
  ])
    expect(decided(d, second, removal, second)).toEqual(["done", CLASH, "done", "done"]);
});

const renewal = (
  { address: _, ...node }: RequestOf<"cluster.invite">,
  was: Uint8Array | null = null,
): WireRequest => ({ ...node, was, kind: "cluster.renew" });

test("a renewal does not change an invitation, and a member that returns at its old address can be replaced again", () => {
  for (const second of [
    { ...d, birth: e.birth },
    { ...d, key: e.key },
    { ...e, key: d.key },
  ])
    expect(decided(d, renewal(second))).toEqual(["done", CLASH]);
  expect(decided(d, renewal(d))).toEqual(["done", "done"]);
  expect(decided(renewal(d), renewal({ ...e, id: "d" }))).toEqual(["done", "done"]);
});

test("the refusal of a renewal names the invited disk, so that only its invitation is cancelled", () => {
  const other = renewal({ ...d, birth: e.birth });
  const [refusal] = evaluate(services, [bodyOf(other, 0)], decide(d).view, 3).outcomes;
  expect(refusal.body).toMatchObject({ mine: d.birth });
  const cancel = changeOfD("cancel");
  expect(decided(d, cancel, other, cancel, { ...changeOfD("join"), birth: e.birth })).toEqual(
    Array(5).fill("done"),
  );
});

test("of two replacements of one disk the second is refused and writes no keys, while the first can be repeated", () => {
  const [first, second] = [2, 3].map((number) => renewal(inviteOf("d", number), d.birth)) as [
    WireRequest,
    WireRequest,
  ];
  const { said, view } = decide(d, changeOfD("join"), first, second, first);
  expect(said).toEqual(["done", "done", "done", "NODE_CHANGED, 0 rows", "done"]);
  expect(findVoter(decodeMap(view.get(replicatedKeys.clusterMap())!.value), "d")?.birth).toEqual(
    e.birth,
  );
  expect(memberKeysRow.decode(view.get(replicatedKeys.memberKeys("d"))!.value)).toMatchObject({
    birth: e.birth,
    key: e.key,
  });
});

test("no keys are written when inviting a member or replacing a non-member", () => {
  expect(decided(renewal({ ...d, id: "a" }), renewal(d, e.birth))).toEqual([
    CLASH,
    "UNKNOWN_NODE, 0 rows",
  ]);
});

test("a member that has just joined keeps its key while it has the disk that the key came with", () => {
  const [join, second] = [changeOfD("join"), { ...e, key: d.key }];
  const replace: WireRequest = {
    kind: "cluster.change",
    what: "replace",
    id: "d",
    rank: 0,
    birth: new Uint8Array(8).fill(9),
  };
  expect(decided(d, join, second, e)).toEqual(["done", "done", CLASH, "done"]);
  expect(decided(d, join, replace, second)).toEqual(["done", "done", "done", "done"]);
  expect(decided(d, join, renewal({ ...d, birth: e.birth }, d.birth))).toEqual([
    "done",
    "done",
    "done",
  ]);
});
