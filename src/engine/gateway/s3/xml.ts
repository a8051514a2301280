/**
 * S3's XML documents. Requests are parsed by the runtime's parser, after a check for a DOCTYPE and
 * for deep nesting. Responses are built from strings, and all text passes through `escapeXml`.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { notImplemented, S3Error } from "./errors.ts";
import type { S3Response } from "./request.ts";

const DEPTH_MAX = 8;
const NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/";
const ENTITIES: Readonly<Record<string, string>> = { "&": "&amp;", "<": "&lt;", ">": "&gt;" };
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are what must be escaped
const SPECIAL = /[&<>\x00-\x1f\ufffe\uffff]/;
const EVERY_SPECIAL = new RegExp(SPECIAL, "g");

export const escapeXml = (text: string): string =>
  SPECIAL.test(text)
    ? text.replace(EVERY_SPECIAL, (char) => ENTITIES[char] ?? `&#${char.charCodeAt(0)};`)
    : text;

/** An element that holds text. Nothing for null or undefined. */
export const leaf = (name: string, value: string | number | boolean | null | undefined): string =>
  value === null || value === undefined ? "" : `<${name}>${escapeXml(String(value))}</${name}>`;

/** An element that holds XML. */
export const element = (name: string, ...children: readonly string[]): string =>
  `<${name}>${children.join("")}</${name}>`;

export const isoTime = (ms: number): string => new Date(ms - (ms % 1_000)).toISOString();

export function xmlResponse(root: string, ...children: readonly string[]): S3Response {
  const open = root === "Error" ? root : `${root} xmlns="${NAMESPACE}"`;
  return {
    status: 200,
    headers: { "content-type": "application/xml" },
    body: `<?xml version="1.0" encoding="UTF-8"?>\n<${open}>${children.join("")}</${root}>`,
  };
}

export const malformed = (detail: string): S3Error => new S3Error("MalformedXML", detail);

export class XmlElement {
  private readonly name: string;
  private readonly value: Bun.XML.Value;

  constructor(name: string, value: Bun.XML.Value) {
    this.name = name;
    this.value = value;
  }

  all(name: string): XmlElement[] {
    const { value } = this;
    if (typeof value === "string" || !Object.hasOwn(value, name)) return [];
    return [value[name] ?? []].flat().map((child) => new XmlElement(name, child));
  }

  child(name: string): XmlElement | null {
    const [first = null, second] = this.all(name);
    if (second !== undefined) throw malformed(`${this.name} has more than one ${name}.`);
    return first;
  }

  get content(): string {
    const text = typeof this.value === "string" ? this.value : (this.value["#text"] ?? "");
    return typeof text === "string" ? text : "";
  }

  text(name: string): string | null {
    return this.child(name)?.content ?? null;
  }

  required(name: string): string {
    const text = this.text(name);
    if (text === null) throw malformed(`${this.name} has no ${name}.`);
    return text;
  }

  /** Refuses any other child, so that no unsupported setting is silently dropped. */
  only(...names: readonly string[]): this {
    for (const name of typeof this.value === "string" ? [] : Object.keys(this.value))
      if (!/^[@#]/.test(name) && !names.includes(name))
        throw notImplemented(`${name} in ${this.name}`);
    return this;
  }
}

function checkDepth(text: string): void {
  let depth = 0;
  for (let at = text.indexOf("<"); at >= 0; at = text.indexOf("<", at + 1)) {
    const next = text[at + 1];
    if (next === "/") depth--;
    else if (next !== "?" && next !== "!" && text[text.indexOf(">", at) - 1] !== "/") depth++;
    if (depth > DEPTH_MAX) throw malformed(`The XML is nested deeper than ${DEPTH_MAX} levels.`);
    at = Math.max(at, text.indexOf(">", at));
  }
}

export function parseXml(body: Uint8Array, ...roots: readonly string[]): XmlElement {
  let document: Bun.XML.Document;
  try {
    const text = fromUtf8(body);
    if (text.includes("<!DOCTYPE")) throw malformed("A DOCTYPE is not allowed.");
    checkDepth(text);
    document = Bun.XML.parse(text);
  } catch (error) {
    throw error instanceof S3Error ? error : new S3Error("MalformedXML");
  }
  const [name = "", value = ""] = Object.entries(document)[0] ?? [];
  if (!roots.includes(name)) throw malformed(`The root element must be ${roots[0]}.`);
  return new XmlElement(name, value);
}
