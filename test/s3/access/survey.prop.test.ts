/** The answer of `s3 access` agrees with real requests, for drawn buckets, policies, groups, ACLs and keys. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { encodePath, uriEncode } from "../../../src/engine/s3/protocol/request.ts";
import { Bench, keysOf, policy, statement } from "../identity/bench.ts";
import { inBucket, PLAIN } from "../master.ts";

const FOLDERS = ["", "a/", "a/b/", "ann/", "bob/", "c/"];
/** In each folder, a name for each kind of pattern below. */
const OBJECTS = FOLDERS.flatMap((folder) =>
  ["x", "x.key", "pre-x", "pre-x.key"].map((name) => folder + name),
);
const PATTERNS = ["*", "a/*", "a/b/*", "c/*", "*.key", "a/*.key", "a/pre*", "c/x"];
const ACTIONS = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:*Object"];
const NAMES = ["ann", "bob", "job", "plain"];

const effect = fc.constantFrom("Allow", "Allow", "Deny");
const statements = (patterns: string[], more: fc.Arbitrary<object> = fc.constant({})) =>
  fc.array(
    fc.oneof(
      {
        weight: 3,
        arbitrary: fc
          .tuple(effect, fc.constantFrom(...ACTIONS), fc.constantFrom(...patterns), fc.nat(5), more)
          .map(([Effect, Action, pattern, dice, rest]) => ({
            ...{ Effect, Action, ...rest },
            [dice === 0 ? "NotResource" : "Resource"]: `arn:aws:s3:::docs/${pattern}`,
          })),
      },
      fc
        .tuple(effect, fc.constantFrom(null, "a/*", "a/b/*", "c/"), more)
        .map(([Effect, prefix, rest]) =>
          statement(Effect, "s3:ListBucket", "docs", {
            ...rest,
            ...(prefix && { Condition: { StringLike: { "s3:prefix": prefix } } }),
          }),
        ),
    ),
    { minLength: 1, maxLength: 3 },
  );
const principal = fc.constantFrom("*", "*", ...NAMES).map((AWS) => ({ Principal: { AWS } }));
const acl = fc.constantFrom("private", "public-read", "authenticated-read", "public-read-write");
// biome-ignore lint/suspicious/noTemplateCurlyInString: a policy's variable
const named = statements([...PATTERNS, "${aws:username}/*"]);
const world = fc.record({
  isPublic: fc.boolean(),
  ownership: fc.constantFrom(null, "ObjectWriter", "ObjectWriter", "BucketOwnerEnforced"),
  bucketAcl: fc.option(acl),
  blocks: fc.option(fc.subarray(["IgnorePublicAcls", "RestrictPublicBuckets"]), { freq: 2 }),
  ownAcls: fc.array(fc.tuple(fc.constantFrom(...FOLDERS), acl), { maxLength: 2 }),
  ofBucket: fc.option(statements(PATTERNS, principal)),
  own: named,
  ofGroup: named,
  inline: fc.option(statements(PATTERNS), { freq: 2 }),
  isGroupDisabled: fc.boolean(),
  isBobDisabled: fc.boolean(),
  grants: fc.subarray(["docs/a/*:rl", "docs/c/*:wd", "*:r", "docs/a/pre*:rwld"], { minLength: 1 }),
  place: fc.constantFrom(...FOLDERS, "a/pre*"),
});

async function build(drawn) {
  const bench = new Bench();
  bench.master.run({ kind: "set-bucket", ...inBucket, versioning: null, isPublic: drawn.isPublic });
  bench.configure("ownership", drawn.ownership);
  bench.configure("acl", drawn.bucketAcl);
  bench.configure("publicAccessBlock", drawn.blocks);
  const objects = new Map(OBJECTS.map((key) => [key, null]));
  for (const [folder, acl] of drawn.ownAcls) objects.set(`${folder}pre-own`, acl);
  for (const [key, acl] of objects) bench.master.run({ ...PLAIN, kind: "put", key, acl });
  const user = (name: string, more: object) => ({ secret: keysOf(name).secretKey, ...more });
  await bench.declare({
    policies: { own: policy(...drawn.own), shared: policy(...drawn.ofGroup) },
    groups: { staff: { policies: ["shared"], isDisabled: drawn.isGroupDisabled } },
    users: {
      ann: user("ann", { policies: ["own"], groups: ["staff"] }),
      bob: user("bob", { groups: ["staff"], isDisabled: drawn.isBobDisabled }),
    },
  });
  await bench.account("job", "ann", drawn.inline ? { policy: policy(...drawn.inline) } : {});
  bench.standalone("plain", drawn.grants);
  if (drawn.ofBucket) bench.bucketPolicy(...drawn.ofBucket);
  return { bench, objects: [...objects.keys()] };
}

/** Requests that change nothing: an upload is only begun, and a deletion has a false condition. */
const REQUESTS = {
  read: (key: string) => [`HEAD /docs/${encodePath(key)}`],
  write: (key: string) => [`POST /docs/${encodePath(key)}?uploads`],
  delete: (key: string) => [`DELETE /docs/${encodePath(key)}`, { "if-match": "other" }],
  list: (prefix: string) => [`GET /docs?max-keys=0&prefix=${uriEncode(prefix)}`],
};

test("every cell of the answer is what real requests get", async () => {
  const seen = new Set<string>();
  const property = fc.asyncProperty(world, async (drawn) => {
    const { bench, objects } = await build(drawn);
    const prefix = drawn.place.replace("*", "");
    const inside = objects.filter((key) => key.startsWith(prefix));
    const { places, isComplete } = await bench.access({ bucket: "docs", places: [drawn.place] });
    expect([places[0].holders[0].kind, isComplete]).toEqual(["stranger", true]);
    for (const name of ["", ...NAMES]) {
      const keys = name === "" ? null : keysOf(name);
      const holder = places[0].holders.find((each) => each.name === name);
      for (const [operation, requestOf] of Object.entries(REQUESTS)) {
        const allowed = async (targets: string[]): Promise<boolean[]> => {
          const answers = [];
          for (const each of targets) answers.push(await bench.request(keys, ...requestOf(each)));
          expect(answers.filter(({ status }) => status >= 500)).toEqual([]);
          return answers.map(({ status }) => status !== 403);
        };
        const isList = operation === "list";
        const among = (wanted) => FOLDERS.filter((each) => each !== prefix && wanted(each));
        const below = among((each) => each.startsWith(prefix));
        const got = await allowed(isList ? [prefix, ...below, ...inside] : inside);
        // A listing of a wider place shows the names of this one too.
        const wider = isList ? await allowed(among((each) => prefix.startsWith(each))) : [];
        const extent = got.every(Boolean)
          ? "all"
          : [...got, ...wider].some(Boolean)
            ? "some"
            : "none";
        expect(`${name} ${operation}: ${holder?.may[operation].extent ?? "none"}`).toBe(
          `${name} ${operation}: ${extent}`,
        );
        seen.add(`${holder?.kind} ${operation} ${extent}`);
      }
    }
  });
  await fc.assert(property, { numRuns: Number(process.env.RUNS ?? 50) });
  for (const kind of ["stranger", "user", "service account", "key"])
    for (const extent of ["all", "some", "none"]) expect(seen).toContain(`${kind} read ${extent}`);
}, 600_000);
