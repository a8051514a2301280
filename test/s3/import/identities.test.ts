/** The steps by which `s3 import` carries MinIO's identities over, against a model of both stores. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  IdentityPlan,
  type IdentityStep,
  type MinioExport,
} from "../../../src/engine/client/s3-import/identity-plan.ts";
import { withoutOwnBuckets } from "../../../src/engine/client/s3-import/own-buckets.ts";
import { Bench, keysOf, policy, statement } from "../identity/bench.ts";

const BUCKETS = ["a", "b"];
const SOURCE = { mark: "(from MinIO 1)", accessKey: "root", overwrites: false };
type Statement = { Effect: string; Action: string; Resource: string };
type Policy = { Version: string; Statement: Statement[] };

/** Cairn refuses the action `s3:Unknown`, and so the whole policy. */
const policies = fc
  .array(
    fc.record({
      Effect: fc.constantFrom("Allow", "Allow", "Deny"),
      Action: fc.constantFrom(...Array(7).fill("s3:GetObject"), "s3:Unknown"),
      Resource: fc.constantFrom(...BUCKETS.map((bucket) => `arn:aws:s3:::${bucket}/*`)),
    }),
    { minLength: 1, maxLength: 2 },
  )
  .map((Statement): Policy => ({ Version: "2012-10-17", Statement }));
const someOf = <T>(names: string[], value: fc.Arbitrary<T>) =>
  fc.record(Object.fromEntries(names.map((name) => [name, value])), {
    requiredKeys: [],
  }) as fc.Arbitrary<Record<string, T>>;
const status = fc.constantFrom("enabled", "enabled", "disabled");
const secretKey = fc.constant("a-secret");
const mapping = fc.subarray(["p", "q", "shared"]).map((names) => ({ policy: names.join() }));
const exports = fc.record({
  policies: someOf(["p", "q", "shared"], policies),
  users: someOf(["u", "v", "own"], fc.record({ status, secretKey })),
  groups: someOf(["g", "staff"], fc.record({ status, members: fc.subarray(["u", "v"]) })),
  svcaccts: someOf(
    ["s"],
    fc.record({
      secretKey,
      parent: fc.constantFrom("u", "own", "ldap"),
      status: fc.constantFrom("on", "off"),
      sessionPolicy: fc.option(policies, { freq: 2 }),
    }),
  ),
  user_mappings: someOf(["u", "v", "own"], mapping),
  group_mappings: someOf(["g", "staff"], mapping),
});

function readable(all: readonly unknown[]): string[] {
  const statements = all.flatMap((policy) => (policy as Policy | undefined)?.Statement ?? []);
  const says = (effect: string, bucket: string): boolean =>
    statements.some(
      ({ Effect, Action, Resource }) =>
        Effect === effect && Action === "s3:GetObject" && Resource.endsWith(`:${bucket}/*`),
    );
  return BUCKETS.filter((bucket) => says("Allow", bucket) && !says("Deny", bucket));
}

function rightsInMinio(from: MinioExport, name: string): string[] {
  const account = from.svcaccts[name];
  if (account !== undefined) {
    const inherited = account.status === "on" ? rightsInMinio(from, account.parent) : [];
    return inherited.filter(
      (each) => !account.sessionPolicy || readable([account.sessionPolicy]).includes(each),
    );
  }
  if (from.users[name]?.status !== "enabled") return [];
  const groups = Object.entries(from.groups).filter(([, { members }]) => members?.includes(name));
  if (groups.some(([, { status }]) => status !== "enabled")) return [];
  const mapped = [from.user_mappings[name], ...groups.map(([group]) => from.group_mappings[group])];
  return readable(
    mapped.flatMap((each) => each?.policy.split(",") ?? []).map((each) => from.policies[each]),
  );
}

const NEW_KEY = {
  isDisabled: false,
  policies: [] as string[],
  groups: [] as string[],
  parent: null as string | null,
  policy: null as Policy | null,
  name: "",
  secret: "",
};

/** A cluster in which the user `own` has the policy `shared` through the group `staff`. */
class Cluster {
  readonly policies: Record<string, Policy> = {
    shared: {
      Version: "2012-10-17",
      Statement: [{ Effect: "Allow", Action: "s3:GetObject", Resource: "arn:aws:s3:::a/*" }],
    },
  };
  readonly groups: Record<string, { isDisabled: boolean; policies: string[] }> = {
    staff: { isDisabled: false, policies: ["shared"] },
  };
  readonly keys: Record<string, typeof NEW_KEY> = { own: { ...NEW_KEY, groups: ["staff"] } };

  record = {};

  get secrets() {
    return Object.entries(this.keys).map(([accessKey, key]) => ({
      accessKey,
      secretMark: key.secret,
    }));
  }

  /** A run that is killed after `stepCount` steps, or else ends. */
  run(from: MinioExport, stepCount = Infinity, overwrites = false): IdentityPlan {
    const plan = this.plan(from, overwrites);
    this.record = plan.recordWith(this.secrets, null);
    for (const step of plan.steps.slice(0, stepCount)) this.take(step);
    if (stepCount === Infinity) this.record = plan.recordWith(this.secrets, new Set());
    return plan;
  }

  plan(from: MinioExport, overwrites = false): IdentityPlan {
    const having = <T>(all: Record<string, T>, has: (each: T) => boolean): string[] =>
      Object.keys(all).filter((name) => has(all[name]!));
    const keys = Object.entries(this.keys).map(([accessKey, key]) => ({
      accessKey,
      name: key.name,
      secretMark: key.secret,
      identity: { ...key, expiresMs: null, inlinePolicy: key.policy && JSON.stringify(key.policy) },
    }));
    const groups = Object.entries(this.groups).map(([name, group]) => ({
      ...group,
      name,
      members: having(this.keys, (key) => key.groups.includes(name)),
    }));
    const policies = Object.entries(this.policies).map(([name, policy]) => ({
      name,
      text: JSON.stringify(policy),
      users: having(this.keys, (key) => key.policies.includes(name)),
      groups: having(this.groups, (group) => group.policies.includes(name)),
    }));
    const present = { rootKey: "cairn-root", keys, groups, policies, roles: [], issuers: [] };
    return new IdentityPlan(from, { ...present, record: this.record }, { ...SOURCE, overwrites });
  }

  take({ changes }: IdentityStep): void {
    Object.assign(this.policies, changes.policies);
    Object.assign(this.groups, changes.groups);
    for (const [name, change] of Object.entries({ ...changes.users, ...changes.serviceAccounts }))
      this.keys[name] = Object.assign({ ...NEW_KEY, ...this.keys[name] }, change);
  }

  rightsOf(name: string): string[] {
    const key = this.keys[name];
    if (key === undefined || key.isDisabled) return [];
    if (key.parent !== null)
      return this.rightsOf(key.parent).filter(
        (each) => !key.policy || readable([key.policy]).includes(each),
      );
    const groups = key.groups.map((each) => this.groups[each]!).filter((each) => !each.isDisabled);
    return readable(
      [key, ...groups].flatMap((each) => each.policies).map((each) => this.policies[each]),
    );
  }
}

test("no step makes a key stronger than it is in MinIO, and every other outcome is listed", async () => {
  await fc.assert(
    fc.property(exports, exports, fc.nat(8), (first, second, killedAfter) => {
      const cluster = new Cluster();
      const names = ["u", "v", "s"];
      // The third state changes only what policies say and what groups have.
      const third = {
        ...second!,
        policies: first!.policies,
        group_mappings: first!.group_mappings,
      };
      for (const from of [first!, second!, third]) {
        if (from === second) cluster.run(from, killedAfter);
        const plan = cluster.plan(from);
        const allowed = names.map((name) => [
          ...cluster.rightsOf(name),
          ...rightsInMinio(from, name),
        ]);
        const excess = (limits: string[][]): string[] =>
          names.flatMap((name, at) =>
            cluster.rightsOf(name).filter((each) => !limits[at]!.includes(each)),
          );
        const gained = plan.steps.flatMap((step) => {
          cluster.take(step);
          return excess(allowed);
        });
        cluster.record = plan.recordWith(cluster.secrets, new Set());
        expect(JSON.stringify(plan.differences)).not.toContain("--overwrite");
        const wanted = names.map((name) => rightsInMinio(from, name));
        expect([gained, excess(wanted), cluster.rightsOf("own")]).toEqual([[], [], ["a"]]);
        const listed = plan.differences.map(({ subject }) => subject.split(" ").at(-1));
        for (const [at, name] of names.entries())
          if (!listed.includes(name) && !listed.includes(from.svcaccts[name]?.parent ?? name))
            expect(cluster.rightsOf(name)).toEqual(wanted[at]!);
        expect(cluster.plan(from).steps.filter(({ text }) => text !== null)).toEqual([]);
      }
    }),
    { numRuns: 150 },
  );
});

const reading = (...buckets: string[]): Policy => ({
  Version: "2012-10-17",
  Statement: buckets.map((bucket) => statement("Allow", "s3:GetObject", `${bucket}/*`)),
});
const FROM: MinioExport = {
  policies: { p: reading("a", "b") },
  users: { u: { status: "enabled", secretKey: "leaked" } },
  groups: { g: { status: "enabled", members: ["u"] } },
  svcaccts: { s: { parent: "u", status: "on", secretKey: "leaked" } },
  user_mappings: {},
  group_mappings: { g: { policy: "p" } },
};

test.each<[string, (cluster: Cluster) => unknown]>([
  ["a disabled user", ({ keys }) => Object.assign(keys["u"]!, { isDisabled: true })],
  ["a deleted user", ({ keys }) => delete keys["u"] && delete keys["s"]],
  ["a deleted service account", ({ keys }) => delete keys["s"]],
  ["a narrowed service account", ({ keys }) => Object.assign(keys["s"]!, { policy: reading("a") })],
  ["a replaced secret", ({ keys }) => Object.assign(keys["u"]!, { secret: "fresh" })],
  ["a user that left its group", ({ keys }) => Object.assign(keys["u"]!, { groups: [] })],
  ["a disabled group", ({ groups }) => Object.assign(groups["g"]!, { isDisabled: true })],
  ["a narrowed policy", ({ policies }) => Object.assign(policies, { p: reading("a") })],
])("later runs leave %s as it is, and say so, unless they overwrite", (_, close) => {
  const cluster = new Cluster();
  const state = () => structuredClone([cluster.keys, cluster.groups, cluster.policies]);
  cluster.run(FROM);
  const open = state();
  close(cluster);
  const closed = state();
  for (const stepCount of [Infinity, 1, Infinity]) {
    const { differences, notes } = cluster.run(FROM, stepCount);
    expect(state()).toEqual(closed);
    expect(JSON.stringify([differences, notes])).toContain("in Cairn, and stays so");
  }
  expect([cluster.run(FROM, Infinity, true).differences, state()]).toEqual([[], open]);
});

test.each<[string, (cluster: Cluster) => unknown]>([
  ["a deleted service account", ({ keys }) => delete keys["s"]],
  ["the deletion of every key", ({ keys }) => delete keys["u"] && delete keys["s"]],
  ["a replaced secret", ({ keys }) => Object.assign(keys["u"]!, { secret: "fresh" })],
  ["a user that left its group", ({ keys }) => Object.assign(keys["u"]!, { groups: [] })],
  ["a detached policy", ({ groups }) => Object.assign(groups["g"]!, { policies: [] })],
])("after a run without a record, %s lasts, and a new user arrives", (_, close) => {
  const cluster = new Cluster();
  const state = () => structuredClone([cluster.keys, cluster.groups, cluster.policies]);
  expect(cluster.plan(FROM, true).showsEarlierRun).toBe(false);
  cluster.run(FROM);
  cluster.record = {};
  close(cluster);
  const [closed, earlier] = [state(), cluster.plan(FROM, true)];
  expect(earlier.showsEarlierRun).toBe(true);
  cluster.record = earlier.presumedRecord;
  for (const stepCount of [1, Infinity, Infinity]) {
    cluster.run(FROM, stepCount);
    expect(state()).toEqual(closed);
  }
  cluster.run({ ...FROM, users: { ...FROM.users, v: { status: "enabled", secretKey: "new" } } });
  expect(cluster.keys["v"]).toMatchObject({ isDisabled: false, secret: "new" });
});

test("a policy that Cairn's own users have is no trace of an import", () => {
  const cluster = new Cluster();
  const { policies } = cluster;
  const from = { ...FROM, policies, group_mappings: { g: { policy: "shared" } } };
  expect(cluster.plan(from, true).showsEarlierRun).toBe(false);
});

test("a key that was changed in Cairn is still disabled when the source disables or loses it", () => {
  for (const users of [{ u: { status: "disabled", secretKey: "leaked" } }, {}]) {
    const cluster = new Cluster();
    cluster.run(FROM);
    cluster.keys["u"]!.policies = ["shared"];
    cluster.run({ ...FROM, users });
    expect(cluster.keys["u"]).toMatchObject({ isDisabled: true, policies: ["shared"] });
  }
});

test.each(["*", "do*", "d?cs/*", "*/k", "docs/k", "docs"])(
  "no imported key reaches Cairn's own bucket by the resource %s",
  async (resource) => {
    const wide = policy(statement("Allow", "s3:*", resource), statement("Allow", "s3:*", "old/*"));
    const secretOf = (name: string) => ({ secretKey: keysOf(name).secretKey });
    const exported = {
      policies: {
        wide,
        narrow: policy(statement("Allow", "s3:*", "doc/*"), statement("Allow", "s3:*", "old/*")),
      },
      users: Object.fromEntries(
        ["u", "v", "w"].map((name) => [name, { status: "enabled", ...secretOf(name) }]),
      ),
      groups: { g: { status: "enabled", members: ["v"] } },
      svcaccts: {
        s: { parent: "u", status: "on", ...secretOf("s") },
        all: { parent: "root", status: "on", ...secretOf("all") },
        some: { parent: "root", status: "on", sessionPolicy: wide, ...secretOf("some") },
      },
      user_mappings: { u: { policy: "wide" }, w: { policy: "narrow" } },
      group_mappings: { g: { policy: "wide" } },
    };
    const { from, confined } = withoutOwnBuckets(exported, ["docs"], "fence");
    expect(confined).toEqual(["u", "v", "all", "some"]);
    const bench = new Bench();
    const nothing = { keys: [], groups: [], policies: [], roles: [], issuers: [], record: {} };
    const plan = new IdentityPlan(from, { ...nothing, rootKey: bench.root.accessKey }, SOURCE);
    for (const { changes } of plan.steps) await bench.declare(JSON.parse(JSON.stringify(changes)));
    for (const name of ["u", "v", "w", "s", "all", "some"])
      expect([
        name,
        await bench.allows(keysOf(name), "GET /docs/k", "GET /docs", "DELETE /docs", "GET /old/k"),
      ]).toEqual([name, [false, false, false, true]]);
  },
);
