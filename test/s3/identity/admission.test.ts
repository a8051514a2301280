/** Whom a role admits, and which name a provider's subject gets. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: a policy's variables
import { expect, test } from "bun:test";
import fixture from "../../../fixtures/formats/s3-v8-roles/rows.json";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { admitsStrangers } from "../../../src/engine/s3/policy/admission.ts";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";
import { policy, statement } from "./bench.ts";
import { SignInBench } from "./sign-in-bench.ts";

const GITHUB = "https://token.actions.githubusercontent.com";
const READS = { issuer: "corp", policies: ["readonly"] };
const role = (name: string) => ({ RoleArn: `arn:aws:iam::000000000000:role/${name}` });
const folder = (variable: string) => policy(statement("Allow", "s3:*", `docs/\${${variable}}/*`));

async function foldersOf(bench: SignInBench, token: Promise<string>) {
  const { text } = await bench.send(await bench.keys(token), "GET", "/?cairn-grants");
  return JSON.parse(text).folders.map(({ prefix }) => prefix);
}

test("a role needs every condition on a claim, and its session ends when one no longer holds", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const claims = ["ref=main", "ref=v?.*", "run.trusted=true"];
  await bench.declare({ roles: { ci: { ...READS, subjects: ["repo:our/*"], claims } } });
  const ours = { sub: "repo:our/a:b", ref: "main", run: { trusted: true } };
  const codes = [];
  for (const other of [
    ...[{}, { ref: "v?.1" }, { ref: ["x", "main"] }],
    ...[{ ref: "v1.1" }, { ref: undefined }, { run: { trusted: false } }, { sub: "repo:ours/a" }],
  ])
    codes.push((await bench.exchange(maker.token({ ...ours, ...other }), role("ci"))).code);
  expect(codes).toEqual([...Array(3).fill("ok"), ...Array(4).fill("AccessDenied")]);
  const keys = await bench.keys(maker.token(ours), role("ci"));
  await bench.declare({ roles: { ci: { claims: ["ref=m*"] } } });
  expect(await bench.code(keys)).toBe("NoSuchKey");
  await bench.declare({ roles: { ci: { claims: ["ref=release"] } } });
  expect(await bench.code(keys)).toBe("InvalidAccessKeyId");
});

test("a public issuer admits no stranger, also under the address of a copy", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  maker.metadata = { issuer: GITHUB };
  const everyone = { ...READS, isForEveryone: true };
  const own = { ...READS, claims: ["repository_owner=our"] };
  await bench.declare({ roles: { everyone, own } });
  const code = async (repository_owner: string, form = {}) => {
    const token = maker.token({ iss: GITHUB, repository_owner, policy: "readonly" });
    return (await bench.exchange(token, form)).code;
  };
  expect(await code("our", role("own"))).toBe("ok");
  for (const form of [{}, role("own"), role("everyone")])
    expect(await code("their", form)).toBe("AccessDenied");
  expect(bench.logged.at(-1)).toContain("--claim repository_owner=OWNER");
  const github = { url: `${GITHUB}/.well-known/openid-configuration`, audience: "cairn" };
  for (const change of [
    { issuers: { github }, roles: { a: { ...everyone, issuer: "github" } } },
    { issuers: { github: { ...github, policyClaim: "policy" } } },
  ])
    await expect(bench.declare(change)).rejects.toThrow("signs tokens for anyone");
});

test("the log names the condition that failed, and the client learns nothing of the roles", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  maker.metadata = { issuer: GITHUB };
  const main = { ...READS, subjects: ["repo:our/app:*"], claims: ["ref=main"] };
  await bench.declare({ roles: { main } });
  const ours = { iss: GITHUB, sub: "repo:our/app:x", ref: "dev" };
  const told = new Set();
  for (const name of ["main", "missing"])
    told.add((await bench.exchange(maker.token(ours), role(name))).text);
  expect([...told]).toEqual([expect.stringContaining("is not admitted. The node")]);
  await bench.exchange(
    maker.token({ ...ours, sub: "repo:their/app:x", ref: "main" }),
    role("main"),
  );
  const line = { message: "sign-in refused", issuer: "corp", subject: ours.sub };
  expect(bench.lines).toMatchObject([
    { ...line, role: "main", reason: 'the role main needs ref "main", and the token has "dev"' },
    { ...line, reason: expect.stringContaining("no existing role is named") },
    { reason: 'the role main needs sub "repo:our/app:*", and the token has "repo:their/app:x"' },
  ]);
});

test("only a wildcard or a condition that stays within one account keeps strangers out", () => {
  const isOpen = (subjects: string[], claims: string[] = []) =>
    admitsStrangers({ subjects, claims, groups: [], isForEveryone: false });
  for (const subject of ["*", "repo:*", "repo:our*", "repo:*/app:*", "*:ref:refs/heads/main"])
    expect([subject, isOpen(["repo:our/*", subject])]).toEqual([subject, true]);
  for (const claim of ["ref=main", "repository_owner=our*", "email=*our.org", "hd=*"])
    expect([claim, isOpen([], [claim])]).toEqual([claim, true]);
  expect(isOpen(["repo:our/*", "project_path:our/*", "1234"])).toBe(false);
  for (const claim of ["repository_owner=our", "email=*@our.org", "repository=our/*"])
    expect([claim, isOpen(["*"], [claim, "ref=*"])]).toEqual([claim, false]);
});

test("an unverified email counts as missing, for a policy and for a role", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const roles = { staff: { ...READS, claims: ["email=*@corp.test"] } };
  await bench.declare({ policies: { home: folder("jwt:email") }, roles });
  const seen = [];
  const verified = [{ email_verified: true }, { email_verified: "true" }, { xms_edov: true }];
  const others = [
    ...[false, "false", null, undefined].map((email_verified) => ({ email_verified })),
    ...[{ xms_edov: false }, { xms_edov: true, email_verified: false }],
  ];
  for (const marks of [...verified, ...others]) {
    const token = maker.token({ policy: "home", email: "ada@corp.test", ...marks });
    seen.push([await foldersOf(bench, token), (await bench.exchange(token, role("staff"))).code]);
  }
  const [known, unknown] = [
    [["ada@corp.test/"], "ok"],
    [[], "AccessDenied"],
  ];
  expect(seen).toEqual([...verified.map(() => known), ...others.map(() => unknown)]);
  expect(bench.logged.at(-1)).toBe(
    'the role staff needs email "*@corp.test", and the token has none that is verified',
  );
});

test("a slash in a claim leads into no other folder, and is no fault elsewhere", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  await bench.declare({ policies: { home: folder("jwt:name") } });
  const refused = await bench.exchange(maker.token({ policy: "home", name: "ada/private" }));
  expect([refused.code, refused.text.includes("another folder")]).toEqual(["AccessDenied", true]);
  await bench.declare({ policies: { home: folder("jwt:sub") } });
  const keys = await bench.keys(maker.token({ policy: "home", name: "ada/private" }));
  await bench.declare({ policies: { home: folder("jwt:name") } });
  expect(await bench.allows(keys, "GET /docs/ada/private/k")).toEqual([false]);
});

test("two providers of one name share no folder, and the first keeps its own", async () => {
  const bench = new SignInBench();
  await bench.declare({ policies: { home: folder("aws:username") } });
  const iss = "https://kubernetes.default.svc";
  const makers = [await bench.issuer("production"), await bench.issuer("staging")];
  const folders = [];
  for (const maker of makers) maker.metadata = { issuer: iss };
  for (const maker of makers)
    folders.push(...(await foldersOf(bench, maker.token({ iss, policy: "home" }))));
  const ofMinio = new Bun.CryptoHasher("sha256").update(`openid:ada:${iss}`).digest("base64url");
  expect([folders[0], new Set(folders).size]).toEqual([`${ofMinio}/`, 2]);
});

test("a second client of a provider signs in after the first, and has the same folder", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const url = `${maker.url}/.well-known/openid-configuration`;
  const issuers = { second: { url, audience: "second", policyClaim: "policy" } };
  await bench.declare({ issuers, policies: { home: folder("aws:username") } });
  await bench.declare({ roles: { all: { ...READS, isForEveryone: true } } });
  expect((await bench.exchange(maker.token(), role("all"))).code).toBe("ok");
  const second = await foldersOf(bench, maker.token({ aud: "second", policy: "home" }));
  expect([await foldersOf(bench, maker.token({ policy: "home" }))]).toEqual([second]);
});

test("an issuer's claim for groups replaces `groups`", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer("corp", { groupsClaim: "realm_access.roles" });
  await bench.declare({ roles: { staff: { ...READS, groups: ["staff"] } } });
  const code = async (claims) => (await bench.exchange(maker.token(claims), role("staff"))).code;
  expect(await code({ realm_access: { roles: ["staff"] } })).toBe("ok");
  expect(await code({ groups: ["staff"] })).toBe("AccessDenied");
});

test("format 8 of S3: a role's rules, a second provider and their session read as they were written", async () => {
  const bench = new SignInBench();
  bench.keyring = new Keyring(Uint8Array.fromHex(fixture.secret));
  bench.aheadMs = fixture.timeMs - Date.now();
  const ops = fixture.rows.map(([key, value]) => ({
    op: "put",
    key: Uint8Array.fromHex(key),
    value: Uint8Array.fromHex(value),
  }));
  addToOverlay(bench.master.layer, 0, ops);
  expect(await bench.allows(fixture.ofRole, "GET /docs/k", "DELETE /docs/k")).toEqual([
    true,
    false,
  ]);
  expect(
    await bench.edit(({ issuers, roles }) => [issuers.get("ci"), roles.get("deploy")]),
  ).toMatchObject([
    { groupsClaim: "teams", nameSpace: "https://ci.test" },
    { subjects: ["repo:our/*"], claims: ["ref=main"] },
  ]);
});

test("the manual's Deny of one person also takes the admin rights", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const manual = await Bun.file(`${import.meta.dir}/../../../docs/sign-in.md`).text();
  const deny = JSON.parse(/\{ "Effect": "Deny"[^`]*/.exec(manual)[0]);
  const all = [statement("Allow", "s3:*"), { Effect: "Allow", Action: "admin:*" }];
  await bench.declare({ policies: { staff: policy(...all, deny) } });
  for (const sub of ["248289761001", "bob"]) {
    const keys = await bench.keys(maker.token({ policy: "staff", sub }));
    const allowed = await bench.allows(keys, "GET /docs/k", "GET /minio/admin/v3/groups");
    expect(allowed).toEqual(Array(2).fill(sub === "bob"));
  }
});
