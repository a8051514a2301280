/** What the node's log and `doctor` learn of S3's sign-ins, refusals, rights and providers. */
import { expect, test } from "bun:test";
import { failingProviders } from "../../../src/engine/health/machines.ts";
import { issuersIn } from "../../../src/engine/s3/api/sign-in/sign-in.ts";
import { keyRow, rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { rightsChangedBy } from "../../../src/engine/s3/service/rights-changes.ts";
import { inBucket } from "../master.ts";
import { keysOf, policy, statement } from "./bench.ts";
import { SignInBench } from "./sign-in-bench.ts";

test("a refusal says who and why, with no secret, and an allowed request logs nothing", async () => {
  const bench = new SignInBench();
  const ada = await bench.user("ada", statement("Allow", "s3:GetObject"));
  await bench.code(ada);
  await bench.code(ada, "DELETE /docs/k");
  await bench.code({ ...ada, secretKey: "a-wrong-secret" });
  await bench.code({ accessKey: ada.secretKey, secretKey: ada.accessKey });
  await bench.declare({ users: { ada: { isDisabled: true } } });
  expect(await bench.code(ada)).toBe("InvalidAccessKeyId");
  const from = { message: "access refused", client: "127.0.0.1", port: "s3", bucket: "docs" };
  expect(bench.lines).toMatchObject([
    { ...from, key: "ada", operation: "DeleteObject", object: "k", code: "AccessDenied" },
    { ...from, key: "ada", code: "SignatureDoesNotMatch" },
    { ...from, key: "ada-…", reason: "The key is unknown." },
    { ...from, key: "ada", reason: expect.stringContaining("disabled") },
  ]);
  expect(JSON.stringify(bench.lines)).not.toContain("secret");
});

test("a sign-in names the person and the end, and neither the token nor the new secret", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const token = await maker.token({ sub: "248", preferred_username: "ada", policy: "readonly" });
  const ofToken = await bench.keys(token);
  const bob = await bench.user("bob", statement("Allow", "s3:*"));
  const ofKey = await bench.assume(bob);
  await bench.sts({ ...bob, secretKey: "a-wrong-secret" });
  const signedIn = { message: "signed in", client: "127.0.0.1", expires: expect.any(String) };
  expect(bench.lines).toMatchObject([
    { ...signedIn, issuer: "corp", subject: "248", name: "ada", policies: "readonly" },
    { ...signedIn, key: "bob" },
    { message: "sign-in refused", key: "bob", code: "SignatureDoesNotMatch" },
  ]);
  for (const secret of [token, ofToken.secretKey, ofToken.token, ofKey.secretKey, ofKey.token])
    expect(JSON.stringify(bench.lines)).not.toContain(secret);
});

test("each change of rights has a line, and no other command has one", async () => {
  const bench = new SignInBench();
  const [changes, { commit }] = [[], bench.table];
  const formerKey = (name: string) =>
    bench.table.deps.read((rows) => rows.get(rowKeys.accessKey(name), keyRow));
  bench.table.commit = (command) => {
    changes.push(...rightsChangedBy(command, formerKey));
    return commit(command);
  };
  await bench.issuer("corp", { clientSecret: "a-client-secret" });
  await bench.declare({
    policies: { reads: policy(statement("Allow", "s3:GetObject")) },
    groups: { staff: { policies: ["reads"] } },
    users: { ada: { secret: keysOf("ada").secretKey, groups: ["staff"] } },
    roles: { ci: { issuer: "corp", policies: ["reads"], claims: ["ref=main"] } },
  });
  await bench.declare({ users: { ada: { groups: [] } } });
  await bench.declare({ users: { ada: { secret: "another-secret" } } });
  await bench.declare({ users: { ada: null }, roles: { ci: null } });
  for (const name of ["policy", "cors"])
    changes.push(
      ...rightsChangedBy(
        { kind: "configure", ...inBucket, by: "bob", name, json: null },
        formerKey,
      ),
    );
  expect(changes).toEqual([
    { issuer: "corp", change: "created" },
    { key: "ada", change: "created", groups: "staff" },
    { group: "staff", change: "created", policies: "reads" },
    { policy: "reads", change: "created" },
    { role: "ci", change: "created", issuer: "corp", policies: "reads", claims: "ref=main" },
    { key: "ada", change: "updated" },
    { key: "ada", change: "updated", secret: "new" },
    { key: "ada", change: "deleted" },
    { role: "ci", change: "deleted" },
    { bucket: "docs", setting: "policy", change: "deleted", by: "bob" },
  ]);
});

test("doctor names a provider that fails or hangs, also while its keys are cached", async () => {
  const bench = new SignInBench();
  const [failing, hanging] = [await bench.issuer("failing"), await bench.issuer("hanging")];
  await bench.keys(failing.token({ policy: "readonly" }));
  failing.fault = () => new Response(null, { status: 502 });
  hanging.fault = () => new Promise(() => {});
  const providers = await bench.signIn.probe(issuersIn(bench));
  const nodes = [
    { id: "a", facts: { providers } },
    { id: "b", facts: null },
  ];
  expect(failingProviders({ nodes }).map(({ problem }) => problem)).toEqual([
    expect.stringMatching(/^a cannot use the provider of the issuer failing: .* status 502$/),
    "a cannot use the provider of the issuer hanging: it does not answer within 3 s",
  ]);
});
