/** Files of rules and tokens mean what their author meant, or are refused. */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { rulesToXml } from "../../src/cmd/s3/settings.ts";
import { tokensInFile } from "../../src/engine/config/security-config.ts";
import { parsePolicy } from "../../src/engine/s3/policy/policy.ts";
import { emptyFolder } from "../cli/run-cairn.ts";

const lifecycle = (rule: unknown): string =>
  rulesToXml("LifecycleConfiguration", JSON.stringify({ Rules: [rule] }), "stdin");

/** Every copy of a document in which one member is null or empty, with that member's description. */
function emptied(document: unknown, path = ""): [string, unknown][] {
  if (typeof document !== "object" || document === null) return [];
  return Object.entries(document).flatMap(([name, value]) =>
    [
      ...[null, "", [], {}].map(
        (empty) => [`${path}${name}=${JSON.stringify(empty)}`, empty] as const,
      ),
      ...emptied(value, `${path}${name}.`),
    ].map(([what, changed]): [string, unknown] => [
      what,
      Object.assign(structuredClone(document), { [name]: changed }),
    ]),
  );
}

function acceptedOf(document: unknown, read: (changed: unknown) => unknown): string[] {
  read(document);
  return emptied(document).flatMap(([what, changed]) => {
    try {
      read(changed);
      return what;
    } catch (error) {
      expect(error).toMatchObject({ code: expect.stringMatching(/^(USAGE|MalformedPolicy)$/) });
      return [];
    }
  });
}

test("a member of a lifecycle rule may be empty only where S3 gives that a meaning", () => {
  const rule = {
    Status: "Enabled",
    Filter: { And: { Prefix: "tmp/", Tags: [{ Key: "k", Value: "v" }], ObjectSizeLessThan: 9 } },
    NoncurrentVersionExpiration: { NoncurrentDays: 1, NewerNoncurrentVersions: 5 },
  };
  expect(acceptedOf(rule, lifecycle)).toEqual([
    "Filter={}",
    'Filter.And.Prefix=""',
    'Filter.And.Tags.0.Value=""',
    "NoncurrentVersionExpiration={}",
  ]);
  expect(() => lifecycle({ Filter: { Prefix: null } })).toThrow(".Rules[0].Filter.Prefix is null");
});

test("a CORS rule may have empty lists of headers, and nothing else that is empty", () => {
  const rule = { AllowedOrigins: ["*"], AllowedMethods: ["GET"], ExposeHeaders: ["ETag"] };
  const cors = (each: unknown) =>
    rulesToXml("CORSConfiguration", JSON.stringify({ CORSRules: [each] }), "stdin");
  expect(acceptedOf(rule, cors)).toEqual(["ExposeHeaders=[]"]);
});

test("a statement of a policy may have no conditions, and nothing else that is empty", () => {
  const statement = {
    Effect: "Allow",
    Principal: { AWS: ["*"] },
    Action: ["s3:GetObject"],
    Resource: ["arn:aws:s3:::docs/*"],
    Condition: { IpAddress: { "aws:SourceIp": ["10.0.0.0/8"] } },
  };
  const policy = (Statement: unknown) => parsePolicy(JSON.stringify({ Statement }), "docs");
  expect(acceptedOf(statement, policy)).toEqual(["Condition={}"]);
});

test("a rule with two members of one name is refused, since only the last would count", () => {
  const text = '{"Rules": [{"Filter": {"Prefix": "tmp/"}, "Filter": {"ObjectSizeLessThan": 9}}]}';
  expect(() => rulesToXml("LifecycleConfiguration", text, "stdin")).toThrow("the same name");
});

test("a comment in a token file is no token, however the file was saved", async () => {
  await using folder = await emptyFolder();
  const read = (content: string | Buffer) => {
    writeFileSync(join(folder.path, "token"), content);
    return tokensInFile(join(folder.path, "token"));
  };
  const [token, old] = ["the-new-token-0123456789", "the-old-token-0123456789"];
  for (const text of [
    `#the-token-of-the-admin\n${token}\n`,
    `${token}\r\n #${old}`,
    `# A note.\r${token}`,
  ])
    for (const content of [text, `\ufeff${text}`, Buffer.from(`\ufeff${text}`, "utf16le")])
      expect(read(content)).toEqual([token, null]);
  expect(read(`# new\n${token}\n# old\n${old}\n`)).toEqual([token, old]);
  expect(read(`#${token}\n`)).toEqual([`#${token}`, null]);
  for (const text of [`#${token}\n#${old}\n`, "# Put the token here.\n", `${token} # new\n`])
    expect(read(text)).toStartWith("must have a line");
});

test.each([
  ['{\n "Rules": [\n  {"ID": "a"\n   "Status": "Enabled"}\n ]\n}', 4],
  ['\r\n{"Rules": [\r\n  {"ID": "a},\r\n {}]}', 3],
  ['{"Rules": [\n  {"ID": "a"},\n ]\n}', 3],
  ['{"Rules":\n []\n', 2],
])("the error in %j is in line %d", (text, line) => {
  expect(() => rulesToXml("LifecycleConfiguration", text, "stdin")).toThrow(`in line ${line}:`);
  expect(() => parsePolicy(text, "docs")).toThrow(`in line ${line}.`);
});
