/** What the console reads from XML, and what it says about a bucket's rules. */
import { expect, test } from "bun:test";
import { readXml } from "../../src/engine/console/api/read-xml.ts";
import { element, leaf, xmlDocument } from "../../src/engine/s3/api/body/xml.ts";
import {
  describeLifecycleRule,
  describeStatement,
  isOriginPattern,
} from "../../src/engine/s3/api/buckets/rule-words.ts";

test("the gateway's XML is read back exactly, with any character", () => {
  const texts = ["<b>&amp;</b>", " \u0001\r\n😀 ", "", "\ufdd0abcd"];
  const xml = readXml(
    xmlDocument("List", ...texts.map((text) => element("Tag", leaf("Key", text)))),
  );
  expect(xml.all("Tag").map((tag) => tag.text("Key"))).toEqual(texts);
});

test("a lifecycle rule is told with all of its conditions and effects", () => {
  const And = { Prefix: "logs/", Tags: [{ Key: "a", Value: "b" }], ObjectSizeGreaterThan: 5 };
  const rules = [
    { Status: "Enabled", Filter: { And }, Expiration: { Days: 1 } },
    {
      Status: "Enabled",
      NoncurrentVersionExpiration: { NoncurrentDays: 7, NewerNoncurrentVersions: 2 },
    },
    { Status: "Disabled", Prefix: "x", Expiration: { Date: "2030-01-31T00:00:00Z" } },
  ];
  expect(rules.map((rule) => describeLifecycleRule(rule, "").text)).toEqual([
    'Deletes objects 1 day after they were stored, among objects with names that begin with "logs/", the tag a=b, and more than 5 bytes.',
    "Deletes old versions 7 days after they were replaced (except the newest 2), in the whole bucket.",
    'Is disabled, and would delete all objects from 2030-01-31 on, among objects with names that begin with "x".',
  ]);
});

test("a statement is called public exactly if it allows something to everyone", () => {
  const reading = { Effect: "Allow", Action: "s3:GetObject", Resource: "arn:aws:s3:::docs/a/*" };
  expect(
    [
      { ...reading, Principal: { AWS: ["key", "*"] } },
      { ...reading, Principal: { AWS: "key" } },
      { ...reading, Principal: "*", Effect: "Deny" },
    ].map((rule) => describeStatement(rule, [rule], false)),
  ).toEqual([
    { text: "Public: anyone, without a key, may read objects in docs/a/*.", isRisky: true },
    { text: "key may read objects in docs/a/*.", isRisky: false },
    { text: "Nobody may read objects in docs/a/*.", isRisky: false },
  ]);
});

test("a sentence allows for a Deny beside it, and for suspended versioning", () => {
  const allow = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "*" };
  expect(describeStatement(allow, [allow, { ...allow, Effect: "Deny" }], false).text).toEndWith(
    ", unless another statement denies it.",
  );
  expect(describeLifecycleRule({ Expiration: { Days: 1 } }, "Suspended").text).toEndWith(
    "if they were stored while versioning was on.",
  );
});

test("a CORS site is taken only if a browser can send it", () => {
  const sent = ["*", "https://*.example", "*.example", "http://[::1]:8080", "app://local", "null"];
  const never = [
    "",
    "a.example",
    "https://a.example/",
    "https://A.example",
    "https://a.example:443",
    "https://*.example/",
  ];
  expect([...sent, ...never].filter(isOriginPattern)).toEqual(sent);
});
