/** What `s3 access` says, whom it tells, and how it judges a change (docs/reference/s3-access-report.md). */
import { expect, test } from "bun:test";
import { changeSentences, reasonText } from "../../../src/engine/s3/api/survey/answer.ts";
import { checkPlace } from "../../../src/engine/s3/policy/place.ts";
import { Bench, keysOf, policy, statement } from "../identity/bench.ts";

const ALL = { Principal: "*" };
const readOf = ({ places }, name = "") =>
  places[0].holders.find((each) => each.name === name)?.may.read;
const sentencesOf = ({ changes }) => changeSentences(changes).map(({ text }) => text);

test("each verdict names the statement that decides, and a condition makes it uncertain", async () => {
  const bench = new Bench();
  const office = { Condition: { IpAddress: { "aws:SourceIp": "10.0.0.0/8" } } };
  bench.bucketPolicy(
    statement("Allow", "s3:GetObject", "docs/site/*", ALL),
    statement("Deny", "s3:GetObject", "docs/site/drafts/*", { ...ALL, Sid: "Drafts" }),
    statement("Allow", "s3:GetObject", "docs/intranet/*", { ...ALL, ...office }),
  );
  const read = readOf(await bench.access({ bucket: "docs" }));
  expect([read.extent, ...read.reasons.map(reasonText)]).toEqual([
    "some",
    "docs/site/* is allowed by the bucket's policy (Allow s3:GetObject to * on docs/site/*)",
    `docs/intranet/* depends on the conditions of the bucket's policy (Allow s3:GetObject to * on docs/intranet/* if ${JSON.stringify(office.Condition)})`,
    "docs/site/drafts/* is refused by the bucket's policy (Drafts: Deny s3:GetObject for * on docs/site/drafts/*)",
  ]);
  expect(readOf(await bench.access({ bucket: "docs", places: ["intranet"] })).extent).toBe("some");
});

test.each([
  ["reports/hr", { "s3:prefix": ["reports"] }, "prefix=reports", "some"],
  [
    "reports/hr",
    { "s3:prefix": "reports/", "s3:delimiter": "/" },
    "prefix=reports/&delimiter=/",
    "none",
  ],
  [
    "reports/hr/pay",
    { "s3:prefix": "reports/hr/", "s3:delimiter": "/" },
    "prefix=reports/hr/&delimiter=/",
    "some",
  ],
])(
  "%s counts as listed if a wider listing under %j shows it",
  async (place, StringEquals, query, extent) => {
    const bench = new Bench();
    bench.master.put("reports/hr/pay");
    bench.bucketPolicy(
      statement("Allow", "s3:ListBucket", "docs", { ...ALL, Condition: { StringEquals } }),
    );
    const { status, text } = await bench.request(null, `GET /docs?${query}`);
    expect([status, text.includes("reports/hr/pay")]).toEqual([200, extent === "some"]);
    const { places } = await bench.access({ bucket: "docs", places: [place] });
    expect(places[0].holders[0].may.list.extent).toBe(extent);
  },
);

test("a draft says what it would open and for whom, and changes nothing", async () => {
  const bench = new Bench();
  const ann = await bench.user("ann", statement("Allow", "s3:GetObject", "docs/*"));
  await bench.declare({
    policies: { closed: policy(statement("Deny", "s3:GetObject", "docs/secret/*")) },
    groups: { staff: { policies: ["closed"] } },
    users: { ann: { groups: ["staff"] } },
  });
  bench.master.put("secret/k");
  const change = { kind: "user", name: "ann", links: [] };
  expect(sentencesOf(await bench.access({ change }))).toEqual([
    "The user ann will be able to read docs/secret/*, by the policy ann (Allow s3:GetObject on docs/*).",
  ]);
  expect(await bench.code(ann, "GET /docs/secret/k")).toBe("AccessDenied");
  const text = JSON.stringify(policy(statement("Allow", "s3:GetObject", "docs/*", ALL)));
  const published = await bench.access({
    bucket: "docs",
    change: { kind: "bucket", policy: text },
  });
  expect(sentencesOf(published)[0]).toStartWith(
    "Anyone, without a key, will be able to read docs/*",
  );
  expect((await bench.request(null, "GET /docs/secret/k")).status).toBe(403);
  const disabled = await bench.access({ change: { kind: "user", name: "ann", isDisabled: true } });
  await bench.declare({ users: { ann: { isDisabled: true } } });
  expect((await bench.access({ bucket: "docs", as: "ann" })).gaps).toEqual([
    "This key is disabled or has expired, or its parent has.",
  ]);
  expect(sentencesOf(disabled)).toEqual(["The user ann will no longer be able to read docs/*."]);
});

test("a policy may name a bucket after its user, and can be taken away again", async () => {
  const bench = new Bench();
  // biome-ignore lint/suspicious/noTemplateCurlyInString: a policy's variable
  const docs = await bench.user("docs", statement("Allow", "s3:GetObject", "${aws:username}/*"));
  await bench.declare({
    groups: { own: { policies: ["docs"] } },
    users: { docs: { groups: ["own"] } },
  });
  bench.master.put("k");
  expect((await bench.request(docs, "HEAD /docs/k")).status).toBe(200);
  expect(readOf(await bench.access({ bucket: "docs" }), "docs").extent).toBe("all");
  const change = { kind: "group", name: "own", isDeleted: true };
  expect(sentencesOf(await bench.access({ change }))).toEqual([]);
});

test("a role is judged for whoever signs in, also in a folder of their own", async () => {
  const bench = new Bench();
  await bench.declare({
    // biome-ignore lint/suspicious/noTemplateCurlyInString: a policy's variable
    policies: { home: policy(statement("Allow", "s3:GetObject", "docs/home/${aws:username}/*")) },
    issuers: { corp: { url: "https://login.example", audience: "cairn" } },
    roles: { staff: { issuer: "corp", policies: ["home"], groups: ["staff"] } },
  });
  const extentIn = async (place: string) =>
    readOf(await bench.access({ bucket: "docs", places: [place] }), "staff")?.extent;
  expect([await extentIn(""), await extentIn("home/ada"), await extentIn("other")]).toEqual([
    "some",
    "some",
    undefined,
  ]);
});

test("a caller learns only what its own rights show", async () => {
  const bench = new Bench();
  bench.bucketPolicy(statement("Allow", "s3:GetObject", "docs/site/*", ALL));
  const [reader, other] = [
    bench.standalone("reader", ["docs/site/*:rl"]),
    bench.standalone("other", ["else:rwlda"]),
  ];
  const seen = await bench.access({ bucket: "docs", places: ["site"] }, reader);
  expect(seen.places[0].holders.map(({ kind }) => kind)).toEqual(["stranger"]);
  expect(readOf(seen)).toEqual({ extent: "all", reasons: [] });
  expect(
    readOf(await bench.access({ bucket: "docs", places: ["site"], as: "reader" }, reader), "reader")
      .extent,
  ).toBe("all");
  const change = { kind: "bucket", policy: null };
  for (const [question, keys] of [
    [{ bucket: "docs", places: ["secret"] }, reader],
    [{ bucket: "docs", places: ["site"], as: "other" }, reader],
    [{ bucket: "docs", places: ["site"], change }, reader],
    [{ bucket: "else", change: { kind: "user", name: "x" } }, other],
    [{ bucket: "docs" }, other],
    [{}, other],
    [{ bucket: "docs" }, null],
  ])
    await expect(bench.access(question, keys)).rejects.toThrow("AccessDenied");
  await expect(bench.access({ bucket: "docs", as: keysOf("nobody").accessKey })).rejects.toThrow(
    "NoSuchEntity",
  );
});

test("a place that can match nothing is refused, unless objects show that it can", async () => {
  const keys = ["/odd/k", "proj/a.txt", "readme"];
  const firstKey = async (prefix: string) => keys.find((key) => key.startsWith(prefix)) ?? null;
  for (const typed of ["/proj", "proj/*.txt", "proj/ ", " proj", "readme", "proj/a.txt", "proj//"])
    await expect(checkPlace(typed, firstKey)).rejects.toThrow("covers nothing");
  for (const typed of ["*", "proj", "later", "readme*", "/odd", "my files"])
    await checkPlace(typed, firstKey);
});
