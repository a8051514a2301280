/** The documents that clients send: bucket policies and XML. Each is understood completely or refused. */
import { expect, test } from "bun:test";
import { BlockList } from "node:net";
import * as fc from "fast-check";
import { addressRange } from "../../src/engine/base/address-range.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { element, leaf, parseXml } from "../../src/engine/s3/api/body/xml.ts";
import { wildcard } from "../../src/engine/s3/policy/patterns.ts";
import {
  isPublicPolicy,
  parsePolicy,
  rejectNoOpActions,
} from "../../src/engine/s3/policy/policy.ts";

const BASE = {
  Effect: "Allow",
  Principal: "*",
  Action: "s3:GetObject",
  Resource: "arn:aws:s3:::docs/*",
};
const textWith = (changes: object): string =>
  JSON.stringify({ Statement: [BASE, { ...BASE, ...changes }] });
const when = (operator: string, key: string, value: unknown) => ({
  Condition: { [operator]: { [key]: value } },
});

test.each<[string, string]>([
  ["NotAction", textWith({ NotAction: "s3:PutObject" })],
  ["another principal type", textWith({ Principal: { Service: "logging.s3.amazonaws.com" } })],
  ["a role", textWith({ Principal: { AWS: "arn:aws:iam::1:role/admin" } })],
  ["no principal", textWith({ Principal: undefined })],
  ["a mistyped action", textWith({ Action: ["s3:GetObject", "s3:GetObjects"] })],
  ["a mistyped effect", textWith({ Effect: "deny" })],
  ["another bucket", textWith({ Resource: "arn:aws:s3:::other/*" })],
  ["an object action on the bucket", textWith({ Resource: "arn:aws:s3:::docs" })],
  ["a variable", textWith({ Resource: `arn:aws:s3:::docs/\${aws:username}/*` })],
  ["an unknown condition key", textWith(when("StringLike", "aws:SourceVpc", "*"))],
  ["an unknown operator", textWith(when("ForSomeValues:StringLike", "s3:prefix", "a"))],
  ["an operator of another type", textWith(when("StringEquals", "aws:SourceIp", "::1"))],
  ["both kinds of resource", textWith({ NotResource: "arn:aws:s3:::docs/a" })],
  ["a tag without a name", textWith(when("StringEquals", "s3:ExistingObjectTag/", "a"))],
  ["a bad number", textWith(when("NumericEquals", "s3:max-keys", "ten"))],
  ["a bad date", textWith(when("DateLessThan", "aws:CurrentTime", "2030-02-30"))],
  [
    "a time without a zone",
    textWith(when("DateLessThan", "aws:CurrentTime", "2030-01-01T00:00:00")),
  ],
  ["a bad range", textWith(when("IpAddress", "aws:SourceIp", "10.0.0.0/33"))],
  ["no values", textWith(when("StringNotEquals", "s3:prefix", []))],
  ["a repeated member", textWith({}).replace('"Effect"', '"Effect":"Deny","Effect"')],
  ["costly patterns", textWith({ Resource: `arn:aws:s3:::docs/*${"a".repeat(1_025)}` })],
  ["no statement", '{"Statement":[]}'],
  ["deep nesting", `{"Statement":${"[".repeat(9_000)}${"]".repeat(9_000)}}`],
  ["no JSON", "{"],
])("a policy with %s is refused whole", (_, text) => {
  expect(() => parsePolicy(text, "docs")).toThrow(
    expect.objectContaining({ code: "MalformedPolicy" }),
  );
});

test.each<[string, string, boolean[]]>([
  ["StringEquals", "a", [true, false, false]],
  ["StringNotEquals", "a", [false, true, true]],
  ["StringEqualsIfExists", "a", [true, false, true]],
  ["StringEqualsIgnoreCase", "A", [true, false, false]],
  ["StringNotLike", "a*", [false, true, true]],
  ["Null", "true", [false, false, true]],
])("%s %s for a value that matches, one that does not, and none", (operator, value, wanted) => {
  const condition = parsePolicy(textWith(when(operator, "s3:prefix", value)), "docs")[1]
    ?.conditions[0];
  expect([["a"], ["b"], []].map((given) => condition?.holds(given))).toEqual(wanted);
});

test.each<[string, boolean[]]>([
  ["ForAnyValue:StringEquals", [true, true, false, false]],
  ["ForAnyValue:StringEqualsIfExists", [true, true, false, true]],
  ["ForAnyValue:StringNotEquals", [false, true, true, false]],
  ["ForAllValues:StringEquals", [true, false, false, true]],
  ["ForAllValues:StringNotEquals", [false, false, true, true]],
])("%s where all values match, some, none, and where there is no value", (operator, wanted) => {
  const text = textWith(when(operator, "s3:RequestObjectTagKeys", ["a", "b"]));
  const condition = parsePolicy(text, "docs")[1]?.conditions[0];
  const given = [["a", "b"], ["a", "c"], ["c"], []];
  expect(given.map((values) => condition?.holds(values))).toEqual(wanted);
});

test.each<[string, boolean[]]>([
  ["Equals", [false, true, false, false]],
  ["NotEquals", [true, false, true, true]],
  ["LessThan", [true, false, false, false]],
  ["LessThanEqualsIfExists", [true, true, false, true]],
  ["GreaterThan", [false, false, true, false]],
  ["GreaterThanEquals", [false, true, true, false]],
])(
  "Numeric%s and its form for dates, below, at and above the bound, and without a value",
  (operator, wanted) => {
    for (const changes of [
      when(`Numeric${operator}`, "s3:max-keys", 60_000),
      when(`Date${operator}`, "aws:CurrentTime", "1970-01-01T01:01:00+01:00"),
    ]) {
      const condition = parsePolicy(textWith(changes), "docs")[1]?.conditions[0];
      const given = [["9"], ["60000"], ["100000"], []];
      expect(given.map((values) => condition?.holds(values))).toEqual(wanted);
    }
  },
);

test.each<[string, object]>([
  ["RestoreObject", { Action: ["s3:GetObject", "s3:RestoreObject"] }],
  ["CreateBucket", { Action: "s3:CreateBucket", Resource: "arn:aws:s3:::docs" }],
  [
    "a bucket's action on objects",
    { Effect: "Deny", Action: ["s3:GetObject", "s3:List*Versions"] },
  ],
  ["only an Allow of attributes", { Action: "s3:GetObjectAttributes" }],
])(
  "a policy with %s is read where it is stored, but has an action without effect",
  (_, changes) => {
    const policy = parsePolicy(textWith(changes), "docs").slice(1);
    expect(() => rejectNoOpActions(policy)).toThrow(
      expect.objectContaining({ code: "MalformedPolicy" }),
    );
  },
);

test("a policy for everyone is public unless it admits only a narrow range of addresses", () => {
  const isPublic = (operator: string, range: string): boolean =>
    isPublicPolicy(parsePolicy(textWith(when(operator, "aws:SourceIp", range)), "docs").slice(1));
  expect([
    isPublic("IpAddress", "10.0.0.0/8"),
    isPublic("IpAddress", "0.0.0.0/1"),
    isPublic("NotIpAddress", "10.0.0.0/8"),
  ]).toEqual([false, true, true]);
});

test("wildcards match like the plain recursive definition", async () => {
  const fits = ([first, ...pattern]: string[], text: string[]): boolean => {
    if (first === undefined) return text.length === 0;
    if (first === "*") return [...text, ""].some((_, at) => fits(pattern, text.slice(at)));
    return text.length > 0 && (first === "?" || first === text[0]) && fits(pattern, text.slice(1));
  };
  const of = (...chars: string[]) => fc.array(fc.constantFrom(...chars), { maxLength: 5 });
  const property = fc.property(
    of("a", ".", "🪨", "*", "*", "?"),
    of("a", ".", "🪨", "\n"),
    (pattern, text) => {
      expect(wildcard(pattern.join(""))(text.join(""))).toBe(fits(pattern, text));
    },
  );
  await fc.assert(property, { numRuns: 5_000 });
});

test("address ranges agree with the runtime's, and an IPv4 client of an IPv6 socket is IPv4", async () => {
  for (const [family, addresses] of [
    ["ipv4", fc.ipV4()],
    ["ipv6", fc.ipV6()],
  ] as const)
    await fc.assert(
      fc.property(addresses, addresses, fc.nat(6), (base, other, length) => {
        fc.pre(!/ffff/i.test(base + other));
        const oracle = new BlockList();
        oracle.addSubnet(base, length, family);
        expect(addressRange(`${base}/${length}`)?.includes(other)).toBe(
          oracle.check(other, family),
        );
        expect(addressRange(base)?.includes(base)).toBe(true);
      }),
    );
  const clients = ["::ffff:10.1.2.3", "::1", ""];
  expect(clients.map((each) => addressRange("10.0.0.0/8")?.includes(each))).toEqual([
    true,
    false,
    false,
  ]);
});

test("every key comes back from the XML that a listing writes for it", async () => {
  const unit = fc.constantFrom(
    "\x01",
    "\x1b",
    "\r",
    "\n",
    " ",
    "\ufdd0",
    "\uffff",
    "001b",
    "&#27;",
    "<",
    "🪨",
  );
  await fc.assert(
    fc.property(fc.string({ unit }), (key) => {
      const xml = element("Delete", element("Object", leaf("Key", key)));
      expect(parseXml(utf8(xml), "Delete").child("Object")?.text("Key")).toBe(key);
    }),
    { numRuns: 1_000 },
  );
  const xml = "<Delete><Object><Key>&#x1B;&#xFDD0;001b<![CDATA[&#27;]]></Key></Object></Delete>";
  expect(parseXml(utf8(xml), "Delete").child("Object")?.text("Key")).toBe("\x1b\ufdd0001b&#27;");
});

test("text in the place of a filter's elements is refused, not read as no filter", () => {
  const xml =
    "<LifecycleConfiguration><Rule><Filter>logs/</Filter></Rule></LifecycleConfiguration>";
  expect(() => parseXml(utf8(xml), "LifecycleConfiguration")).toThrow("must hold elements");
});
