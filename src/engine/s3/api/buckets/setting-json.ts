/**
 * Translates a bucket's rules between S3's XML and the JSON of the aws CLI. XML cannot say "null" or
 * "an empty list", and a rule that lacks a condition covers more objects. So such members are refused.
 */
import { EngineError } from "../../../base/errors.ts";
import { escapeLine } from "../../../base/text.ts";
import { element, leaf, type XmlElement } from "../body/xml.ts";
import type { XmlSchema } from "../body/xml-schemas.ts";

/** Elements that may repeat. In JSON each is a list, whose name ends in an s. */
const LISTS = [
  "Rule",
  "CORSRule",
  "AllowedOrigin",
  "AllowedMethod",
  "AllowedHeader",
  "ExposeHeader",
];
/** Elements around a list. In JSON each is that list itself. */
export const WRAPPED_LISTS: readonly string[] = ["RoutingRules", "Hosts"];
const isList = (parent: string, name: string): boolean =>
  LISTS.includes(name) || (parent === "And" && name === "Tag");
/** Elements that hold a number or a truth value. */
const LITERAL = /Days|Versions$|Seconds$|^ObjectSize|Marker$/;
/** For each empty JSON value, the members that may have it to mean "none" or "the whole bucket". */
const MEANT_EMPTY: Readonly<Record<string, readonly string[]>> = {
  '""': ["Prefix", "Value", "ID", "KeyPrefixEquals", "ReplaceKeyPrefixWith", "ReplaceKeyWith"],
  "{}": ["Filter", "Expiration", "NoncurrentVersionExpiration", "AbortIncompleteMultipartUpload"],
  "[]": [
    "AllowedHeaders",
    "ExposeHeaders",
    "Transitions",
    "NoncurrentVersionTransitions",
    ...WRAPPED_LISTS,
  ],
  null: [],
};

export function xmlToJson(xml: XmlElement, name: string, schema: XmlSchema): unknown {
  const { content } = xml;
  if (Object.keys(schema).length === 0)
    return LITERAL.test(name) && /^(0|[1-9]\d*|true|false)$/.test(content)
      ? JSON.parse(content)
      : content;
  if (WRAPPED_LISTS.includes(name))
    return Object.entries(schema).flatMap(([child, inner]) =>
      xml.all(child).map((each) => xmlToJson(each, child, inner)),
    );
  const entries = Object.entries(schema).flatMap(([child, inner]): [string, unknown][] => {
    const values = xml.all(child).map((each) => xmlToJson(each, child, inner));
    if (values.length === 0) return [];
    return [isList(name, child) ? [`${child}s`, values] : [child, values[0]]];
  });
  return Object.fromEntries(entries);
}

/** Converts JSON to XML. It keeps unknown members, so that the server refuses them. `path` is for errors. */
export function jsonToXml(name: string, value: unknown, path = ""): string {
  if (!/^[A-Za-z]\w*$/.test(name))
    throw new EngineError("USAGE", `unknown member ${escapeLine(name)}`);
  const json = JSON.stringify(value);
  if (MEANT_EMPTY[json]?.includes(name) === false)
    throw new EngineError(
      "USAGE",
      `${path || "the setting"} is ${json}: give it a value, or leave it out`,
    );
  if (Array.isArray(value)) {
    const items = value.map((each, at) =>
      jsonToXml(name.replace(/s$/, ""), each, `${path}[${at}]`),
    );
    return WRAPPED_LISTS.includes(name) ? element(name, ...items) : items.join("");
  }
  if (typeof value !== "object" || value === null) return leaf(name, String(value));
  const children = Object.entries(value).map(([child, each]) =>
    jsonToXml(child, each, `${path}.${child}`),
  );
  return element(name, ...children);
}

/** The header that makes the change of a setting conditional. It has the SHA-256 of the document that was read, in hex. */
export const IF_SETTING_HEADER = "x-cairn-if-setting";
/** The value of that header if the setting was absent. */
export const NO_SETTING = "none";
