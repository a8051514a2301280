/** What a provider's session may do, and what ends it. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: a policy's variables
import { expect, test } from "bun:test";
import fixture from "../../../fixtures/formats/s3-v7-issuers/rows.json";
import { toPromise } from "../../../src/engine/host/task.ts";
import { openIdFromVariables } from "../../../src/engine/node/join/minio-openid.ts";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { openSession, signOutProofOf } from "../../../src/engine/s3/api/auth/session.ts";
import { readDirectory } from "../../../src/engine/s3/identity/edit.ts";
import {
  resealIssuers,
  revokeSession,
  revokeSubject,
} from "../../../src/engine/s3/identity/issuers.ts";
import { applySettings, endUnnamed } from "../../../src/engine/s3/identity/settings.ts";
import { revocationIdOf } from "../../../src/engine/s3/metadata/issuers.ts";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";
import { BUILT_IN_POLICIES, compactPolicy } from "../../../src/engine/s3/policy/named-policy.ts";
import { randomBytes } from "../cluster.ts";
import { policy, statement } from "./bench.ts";
import { SignInBench } from "./sign-in-bench.ts";
import { webRequest } from "./token-maker.ts";

const ENDED = "InvalidAccessKeyId";
const HOME = policy(statement("Allow", "s3:*", "docs/${jwt:preferred_username}/*"));
const role = (name: string) => ({ RoleArn: `arn:aws:iam::000000000000:role/${name}` });

test("a claim fills a variable as text, and a missing or empty one matches nothing", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  await bench.declare({ policies: { home: HOME } });
  const paths = ["ada/k", "%2A/k", "/k", "%24%7Bjwt%3Apreferred_username%7D/k"];
  const lines = paths.map((path) => `GET /docs/${path}`);
  const keysOf = (name) => bench.keys(maker.token({ policy: "x, home", preferred_username: name }));
  const foldersOf = async (keys) =>
    JSON.parse((await bench.send(keys, "GET", "/?cairn-grants")).text).folders;
  expect(await bench.allows(await keysOf("ada"), ...lines)).toEqual([true, false, false, false]);
  expect(await bench.allows(await keysOf("*"), ...lines)).toEqual([false, true, false, false]);
  expect(await foldersOf(await keysOf("*"))).toEqual([{ bucket: "docs", prefix: "*/" }]);
  for (const name of ["", undefined, ["ada"]]) {
    expect(await bench.allows(await keysOf(name), ...lines)).toEqual(lines.map(() => false));
    expect(await foldersOf(await keysOf(name))).toEqual([]);
  }
});

test("a negated operator with a set is refused for a claim, since MinIO reads it otherwise", () => {
  const denying = (operator: string): string =>
    JSON.stringify(
      policy(statement("Deny", "s3:*", "*", { Condition: { [operator]: { "jwt:groups": "a" } } })),
    );
  for (const operator of ["ForAllValues:StringNotEquals", "ForAnyValue:StringNotLike"])
    expect(() => compactPolicy(denying(operator), 10_000)).toThrow("is ambiguous for jwt:groups");
  for (const operator of ["StringNotEquals", "ForAllValues:StringLike"])
    expect(() => compactPolicy(denying(operator), 10_000)).not.toThrow();
});

test("no claim makes a token the root key or a local user", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const own = policy(statement("Allow", "s3:*", "docs/${aws:username}/*"));
  await bench.declare({ policies: { own }, users: { ada: { policies: ["own"] } } });
  bench.bucketPolicy(
    statement("Allow", "s3:DeleteObject", "docs/k", { Principal: { AWS: "ada" } }),
  );
  for (const sub of ["ada", bench.root.accessKey]) {
    const keys = await bench.keys(maker.token({ policy: "own", sub, username: sub }));
    const lines = ["GET /docs/ada/k", "DELETE /docs/k", "GET /minio/admin/v3/groups"];
    expect(await bench.allows(keys, ...lines)).toEqual([false, false, false]);
    expect((await bench.sts(keys)).code).toBe("AccessDenied");
  }
});

test("a role admits only its own issuer's subjects and groups, and only when it is named", async () => {
  const bench = new SignInBench();
  const [maker, other] = [await bench.issuer(), await bench.issuer("other")];
  const reads = { issuer: "corp", policies: ["readonly"] };
  await bench.declare({
    roles: {
      some: { ...reads, subjects: ["ada"], groups: ["staff"] },
      all: { ...reads, isForEveryone: true },
    },
  });
  const code = async (token, form) => (await bench.exchange(token, form)).code;
  expect(await code(maker.token({ sub: "bob", groups: ["staff"] }), role("some"))).toBe("ok");
  expect(await code(maker.token({ sub: "bob", policy: "readonly" }), role("some"))).toBe(
    "AccessDenied",
  );
  expect(await code(other.token(), role("some"))).toBe("InvalidIdentityToken");
  expect(await code(maker.token(), {})).toBe("AccessDenied");
  expect(await code(maker.token({ sub: "bob" }), role("all"))).toBe("ok");
  const keys = await bench.keys(maker.token({ policy: "readwrite" }), role("some"));
  expect(await bench.allows(keys, "GET /docs/k", "DELETE /docs/k")).toEqual([true, false]);
  expect(await code(other.token({ policy: "readonly" }), role("dummy"))).toBe("ok");
});

test("an inline policy narrows a session, and a Deny of signing in holds", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const Policy = JSON.stringify(policy(statement("Allow", "s3:GetObject")));
  const keys = await bench.keys(maker.token({ policy: "readwrite" }), { Policy });
  expect(await bench.allows(keys, "GET /docs/k", "DELETE /docs/k")).toEqual([true, false]);
  const Condition = { "ForAnyValue:StringEquals": { "jwt:groups": "guests" } };
  const barred = policy({ Effect: "Deny", Action: "sts:AssumeRoleWithWebIdentity", Condition });
  await bench.declare({ policies: { barred } });
  const signIn = (groups) => bench.exchange(maker.token({ policy: ["barred"], groups }));
  expect([(await signIn(["a"])).code, (await signIn(["a", "guests"])).code]).toEqual([
    "ok",
    "AccessDenied",
  ]);
});

test("a session ends with its expiry, its issuer, its role, its binding or one of its policies", async () => {
  const issuer = { url: "https://corp.test", audience: "cairn", policyClaim: "policy" };
  const staff = { issuer: "corp", policies: ["readonly"], groups: ["staff"] };
  for (const [form, ...changes] of [
    [{}, { issuers: { corp: null } }],
    [{}, { issuers: { corp: null } }, { issuers: { corp: issuer } }],
    [{}, { issuers: { corp: { audience: "new" } } }],
    [{}, { policies: { denies: HOME } }, { policies: { denies: null } }],
    [role("staff"), { roles: { staff: null } }, { roles: { staff } }],
    [role("staff"), { roles: { staff: { groups: ["board"] } } }],
  ]) {
    const bench = new SignInBench();
    const maker = await bench.issuer();
    const denies = policy(statement("Deny", "s3:DeleteObject"));
    await bench.declare({ policies: { denies }, roles: { staff } });
    const keys = await bench.keys(
      maker.token({ policy: "readwrite,denies", groups: "staff" }),
      form,
    );
    await bench.declare({ issuers: { corp: { label: "Corp" } } });
    expect(await bench.code(keys)).toBe("NoSuchKey");
    bench.aheadMs = 3_601_000;
    expect(await bench.code(keys)).toBe("ExpiredToken");
    bench.aheadMs = 0;
    for (const change of changes) await bench.declare(change);
    expect([changes, await bench.code(keys)]).toEqual([changes, ENDED]);
  }
});

test("the leader refuses a write for a deleted issuer's subject", async () => {
  const bench = new SignInBench();
  await bench.issuer();
  const by = `corp/${"s".repeat(400)}`;
  expect(bench.master.put("k", { by }).error).toBe("");
  await bench.declare({ issuers: { corp: null } });
  expect(bench.master.put("k", { by }).error).toBe(ENDED);
});

test("a revocation ends one subject's sessions and old tokens, and a newer token signs in again", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const old = await maker.token({ policy: "readonly" });
  const bob = await bench.keys(maker.token({ policy: "readonly", sub: "bob" }));
  const first = await bench.keys(old);
  const aheadS = Math.floor(Date.now() / 1_000) + 30;
  const fromFastClock = await maker.token({ policy: "readonly", iat: aheadS });
  expect((await bench.exchange(fromFastClock)).code).toBe("ok");
  const revoke = () => bench.edit((directory) => revokeSubject(directory, "corp", "ada"));
  await revoke();
  expect([await bench.code(first), await bench.code(bob)]).toEqual([ENDED, "NoSuchKey"]);
  expect((await bench.exchange(old)).code).toBe("AccessDenied");
  expect((await bench.exchange(fromFastClock)).code).toBe("AccessDenied");
  bench.aheadMs = 32_000;
  const iat = Math.floor(Date.now() / 1_000) + 32;
  const second = await bench.keys(maker.token({ policy: "readonly", iat }));
  expect(await bench.code(second)).toBe("NoSuchKey");
  await revoke();
  expect([await bench.code(first), await bench.code(second)]).toEqual([ENDED, ENDED]);
});

test("the log says which groups a token has that no role admits", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const staff = { issuer: "corp", policies: ["readonly"], groups: ["staff"] };
  await bench.declare({ roles: { staff } });
  for (const groups of [undefined, ["/staff"], [..."abcdefg"]])
    await bench.exchange(maker.token({ groups }), role("staff"));
  const start = 'the role staff needs groups "staff", and the token has';
  expect(bench.logged).toEqual([
    `${start} none`,
    `${start} "/staff"`,
    `${start} "a", "b", "c", "d", "e", 2 more`,
  ]);
});

test("a web page can exchange a token and read a refusal, unless MinIO's origins leave it out", async () => {
  const bench = new SignInBench();
  const token = await (await bench.issuer()).token({ policy: "readonly" });
  const origin = "https://app.test";
  const asked = {
    "access-control-request-method": "POST",
    "access-control-request-headers": "x-amz-user-agent",
  };
  const requests = [
    { method: "OPTIONS", path: "/", headers: asked, body: "" },
    ...[token, "wrong"].map((WebIdentityToken) => webRequest({ WebIdentityToken })),
  ];
  const answers = async (more = {}): Promise<string[]> => {
    const all = await Promise.all(
      requests.map((each) =>
        bench.answer({ ...each, headers: { ...each.headers, origin }, ...more }),
      ),
    );
    return all.map(
      ({ status, headers }) => `${status} ${headers["access-control-allow-origin"] ?? "none"}`,
    );
  };
  expect(await answers()).toEqual(["200 *", "200 *", "400 *"]);
  expect(await answers({ port: "console" })).toEqual(["403 none", "200 none", "400 none"]);
  bench.minio = { origins: [origin] };
  expect(await answers()).toEqual([`200 ${origin}`, `200 ${origin}`, `400 ${origin}`]);
  bench.minio = { origins: ["https://other.test"] };
  expect(await answers()).toEqual(["403 none", "200 none", "400 none"]);
});

test("long claims stay out of a session, which ends once a policy names them", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  await bench.declare({ policies: { home: HOME } });
  const groups = Array.from({ length: 300 }, () => crypto.randomUUID());
  const token = await maker.token({ policy: "home", preferred_username: "ada", groups });
  const keys = await bench.keys(token);
  expect(keys.token.length).toBeLessThan(1_000);
  expect(await bench.code(keys, "GET /docs/ada/k")).toBe("NoSuchKey");
  const Condition = { "ForAnyValue:StringEquals": { "aws:groups": groups[0] } };
  const home = policy(...HOME.Statement, statement("Deny", "s3:*", "*", { Condition }));
  await bench.declare({ policies: { home } });
  expect(await bench.code(keys, "GET /docs/ada/k")).toBe(ENDED);
  expect((await bench.exchange(token)).code).toBe("PackedPolicyTooLarge");
});

test("a session lasts an hour or as long as its token, and never longer than its issuer allows", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const hoursOf = async (tokenHours: number, form = {}) => {
    const exp = Math.floor(Date.now() / 1_000 + tokenHours * 3_600);
    const { text } = await bench.exchange(maker.token({ policy: "readonly", exp }), form);
    return Math.round((Date.parse(/<Expiration>(.*?)</.exec(text)[1]) - Date.now()) / 3_600_000);
  };
  expect([await hoursOf(0.1), await hoursOf(5), await hoursOf(99)]).toEqual([1, 5, 12]);
  expect(await hoursOf(5, { DurationSeconds: "7200" })).toBe(2);
});

test("after a rotation, the old cluster secret opens no issuer, and its sessions go on", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer("corp", { clientSecret: "a-client-secret" });
  const keys = await bench.keys(maker.token({ policy: "readonly" }));
  const rows = [...bench.master.storedRows()].map(({ value }) => Buffer.from(value));
  expect(Buffer.concat(rows).includes("a-client-secret")).toBe(false);
  const old = bench.keyring;
  bench.keyring = new Keyring(randomBytes(32), [old.secret]);
  await bench.edit(resealIssuers);
  expect(await bench.code(keys)).toBe("NoSuchKey");
  bench.keyring = new Keyring(old.secret);
  expect(await bench.code(keys)).toBe(ENDED);
});

test("a malformed issuer or role is refused, and so is the deletion of a role's policy", async () => {
  const bench = new SignInBench();
  await bench.issuer();
  const issuer = { url: "https://id.test", audience: "cairn" };
  const staff = { issuer: "corp", policies: ["home"], groups: ["staff"] };
  await bench.declare({ policies: { home: HOME }, roles: { staff } });
  for (const [change, word] of [
    [{ issuers: { "a/b": issuer } }, "name"],
    [{ issuers: { a: { ...issuer, url: "file:///etc/passwd" } } }, "https://"],
    [{ issuers: { a: { ...issuer, url: "https://u:p@id.test" } } }, "password"],
    [{ issuers: { a: { audience: "cairn" } } }, "either a URL"],
    [{ issuers: { a: { url: issuer.url } } }, "needs an audience"],
    [{ issuers: { a: { ...issuer, authority: "text" } } }, "not a certificate"],
    [{ issuers: { a: { ...issuer, sessionSecondsMax: 1 } } }, "15 minutes"],
    [{ roles: { a: { ...staff, issuer: "typo" } } }, "no issuer"],
    [{ roles: { a: { ...staff, policies: ["typo"] } } }, "no policy"],
    [{ roles: { a: { ...staff, groups: [] } } }, "either for some"],
    [{ roles: { a: { ...staff, isForEveryone: true } } }, "either for some"],
    [{ roles: { a: { ...staff, groups: ["staff-*"] } } }, "wildcards"],
    [{ roles: { a: { ...staff, claims: ["repository_owner"] } } }, "CLAIM=VALUE"],
    [{ policies: { home: null } }, "the role staff still has"],
  ])
    await expect(bench.declare(change)).rejects.toThrow(word);
});

test("an Allow of only kms: actions is accepted", async () => {
  const Condition = { StringLike: { "kms:ViaService": "s3.*.amazonaws.com" } };
  const kms = { Effect: "Allow", Action: ["kms:Decrypt"], Resource: "*", Condition };
  const bench = new SignInBench();
  const keys = await bench.assume(bench.root, policy(statement("Allow", "s3:GetObject"), kms));
  expect(await bench.allows(keys, "GET /docs/k", "DELETE /docs/k")).toEqual([true, false]);
  for (const fault of [{ Effect: "Deny" }, { Action: ["kms:Decrypt", "s3:GetObject"] }])
    await expect(bench.user("u", { ...kms, ...fault })).rejects.toThrow("kms:Decrypt");
});

test("MinIO's variables give its claim and its role's ARN, and a provider ends with them", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer("corp", { policyClaim: null });
  const variables = {
    CONFIG_URL: `${maker.url}/.well-known/openid-configuration`,
    CLIENT_ID: "cairn",
    CONFIG_URL_APPS: maker.url,
    CLIENT_ID_APPS: "minio-client-app",
    ROLE_POLICY_APPS: "later",
    ENABLE_OLD: "off",
    CLIENT_ID_OLD: "old",
  };
  const named = Object.entries(variables).map(([name, it]) => [
    `MINIO_IDENTITY_OPENID_${name}`,
    it,
  ]);
  const declaration = openIdFromVariables(Object.fromEntries(named));
  expect(Object.keys(declaration.issuers)).toEqual(["openid", "openid-apps"]);
  await bench.edit((directory) => applySettings(directory, declaration));
  const keys = await bench.keys(maker.token({ policy: "readonly" }));
  const form = { RoleArn: "arn:minio:iam:::role/nOybJqMNzNmroqEKq5D0EUsRZw0" };
  const ofApp = await maker.token({ aud: "minio-client-app" });
  expect((await bench.exchange(ofApp, form)).text).toContain("missing policy later");
  await bench.declare({ policies: { later: HOME } });
  expect((await bench.exchange(ofApp, form)).code).toBe("ok");
  await bench.edit((directory) => applySettings(directory, declaration));
  expect(await bench.code(keys)).toBe("NoSuchKey");
  const left = await bench.edit((directory) => {
    endUnnamed(directory, () => false);
    return [directory.issuers, directory.roles].map((rows) => rows.entries().map(([name]) => name));
  });
  expect([left, await bench.code(keys)]).toEqual([[["corp"], []], ENDED]);
  expect(() => openIdFromVariables({ MINIO_IDENTITY_OPENID_CLIENT_ID: "x" })).toThrow("CONFIG_URL");
});

test("format 7 of S3: an issuer, a role, a revocation and their sessions read as they were written", async () => {
  const bench = new SignInBench();
  bench.keyring = new Keyring(Uint8Array.fromHex(fixture.secret));
  bench.aheadMs = fixture.timeMs - Date.now();
  const ops = fixture.rows.map(([key, value]) => ({
    op: "put",
    key: Uint8Array.fromHex(key),
    value: Uint8Array.fromHex(value),
  }));
  addToOverlay(bench.master.layer, 0, ops);
  const lines = ["GET /docs/k", "DELETE /docs/ada/k"];
  expect(await bench.allows(fixture.ofClaim, ...lines)).toEqual([false, true]);
  expect(await bench.allows(fixture.ofRole, ...lines)).toEqual([true, false]);
  expect(await bench.code(fixture.revoked)).toBe(ENDED);
});

test("as in MinIO, a Deny of signing in holds without the claims, and one action must list versions", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const Condition = { StringNotEquals: { "jwt:sub": "ada" } };
  const barred = policy({ Effect: "Deny", Action: "sts:AssumeRoleWithWebIdentity", Condition });
  const actions = ["ListBucket", "ListBucketVersions"];
  const lists = actions.map((action) => [action, policy(statement("Allow", `s3:${action}`))]);
  await bench.declare({ policies: { barred, ...Object.fromEntries(lists) } });
  expect((await bench.exchange(maker.token({ policy: "barred" }))).code).toBe("AccessDenied");
  const allowed = [];
  for (const named of actions)
    for (const [, inline] of lists) {
      const keys = await bench.keys(maker.token({ policy: named }), {
        Policy: JSON.stringify(inline),
      });
      allowed.push(...(await bench.allows(keys, "GET /docs?versions")));
    }
  expect(allowed).toEqual([true, false, false, true]);
});

test("a policy that a token can name is not deleted while that would give the token more", async () => {
  const bench = new SignInBench();
  await bench.issuer();
  const denies = policy(statement("Deny", "s3:*", "docs/payroll/*"));
  await bench.declare({ policies: { denies, readwrite: HOME } });
  const remove = (name: string) => bench.declare({ policies: { [name]: null } });
  await expect(remove("denies")).rejects.toThrow("would lose its Deny");
  await expect(remove("readwrite")).rejects.toThrow("would get the built-in one");
  await bench.declare({ policies: { readwrite: BUILT_IN_POLICIES.get("readwrite") } });
  await remove("readwrite");
  await bench.declare({ issuers: { corp: { policyClaim: null } } });
  await remove("denies");
  expect(await bench.edit((directory) => directory.policies.size)).toBe(0);
});

test("a sign-out needs its proof, ends one key, and leaves no row after the key's expiry", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const newKeys = () => bench.keys(maker.token({ policy: "readonly" }));
  const [own, other] = [await newKeys(), await newKeys()];
  const proofOf = ({ accessKey, token }) =>
    signOutProofOf(openSession(bench.editor.keyring, accessKey, token));
  const signOut = async (keys, Proof = proofOf(keys)) => {
    const form = { Action: "SignOut", AccessKey: keys.accessKey, Token: keys.token, Proof };
    return (await bench.answer({ ...webRequest(form), port: "console" })).code;
  };
  expect([await signOut(own, proofOf(other)), await bench.code(own)]).toEqual([
    "AccessDenied",
    "NoSuchKey",
  ]);
  expect([await signOut(own), await signOut(own)]).toEqual(["ok", "ok"]);
  expect([await bench.code(own), await bench.code(other)]).toEqual([ENDED, "NoSuchKey"]);
  bench.aheadMs = 3_500_000;
  await bench.edit((directory) => revokeSubject(directory, "corp", "bob"));
  expect(await bench.code(own)).toBe(ENDED);
  bench.aheadMs = 2 * 3_600_000;
  expect(await signOut(other)).toBe("ok");
  expect(await bench.edit(({ revocations }) => revocations.size)).toBe(1);
});

test("a closed tab's key ends after its grace, and only until then can a tab take it back", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const newKeys = () => bench.keys(maker.token({ policy: "readonly" }));
  const codeAfter = async (keys, ...actions: (string | number)[]) => {
    const Proof = signOutProofOf(openSession(bench.keyring, keys.accessKey, keys.token));
    for (const Action of actions) {
      const form = { Action, AccessKey: keys.accessKey, Token: keys.token, Proof };
      if (typeof Action === "number") bench.aheadMs += Action;
      else expect((await bench.answer({ ...webRequest(form), port: "console" })).code).toBe("ok");
    }
    return bench.code(keys);
  };
  expect(await codeAfter(await newKeys(), "LeaveTab", "ReclaimTab", 11_000)).toBe("NoSuchKey");
  expect(await codeAfter(await newKeys(), "LeaveTab", 11_000, "ReclaimTab")).toBe("ExpiredToken");
  expect(await codeAfter(await newKeys(), "LeaveTab", "SignOut", "LeaveTab", "ReclaimTab")).toBe(
    ENDED,
  );
});

test("sign-outs leave room for the operator's revocations, and then end the whole subject", async () => {
  const bench = new SignInBench();
  await bench.issuer();
  const expiresMs = Date.now() + 3_600_000;
  const directory = await toPromise(readDirectory(bench.editor));
  directory.agreedMs = Date.now();
  for (let at = 0; at < 5_000; at++)
    directory.revocations.set(`${at}`, { revokedMs: Date.now(), graceUntilMs: null });
  for (const accessKey of ["first", "second"])
    revokeSession(directory, { accessKey, issuer: "corp", subject: "ada", expiresMs });
  expect(directory.revocations.size).toBe(5_001);
  expect(directory.revocations.get(revocationIdOf("corp", "ada"))).not.toBeNull();
});
