/**
 * S3's XML documents. Requests are parsed by the runtime's parser, after a check for a DOCTYPE and
 * for deep nesting, and then checked against their schema. Responses are built from strings, and all
 * text passes through `escapeXml`.
 */
import { fromUtf8, joinBytes, utf8 } from "../../../base/bytes.ts";
import { notImplemented, S3Error } from "../../protocol/errors.ts";
import type { S3Response } from "../../protocol/request.ts";
import { SCHEMAS, type XmlSchema } from "./xml-schemas.ts";

export const XML_DECLARATION = '<?xml version="1.0" encoding="UTF-8"?>\n';
const DEPTH_MAX = 8;
const NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/";
const ENTITIES: Readonly<Record<string, string>> = { "&": "&amp;", "<": "&lt;", ">": "&gt;" };
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are what must be escaped
const SPECIAL = /[&<>\x00-\x1f\ufffe\uffff]/;
/** The escape for each character code. Above these, only U+FFFE and U+FFFF are special. */
const ESCAPES = Array.from({ length: 0x3f }, (_, code) => {
  const char = String.fromCharCode(code);
  return SPECIAL.test(char) ? (ENTITIES[char] ?? `&#${code};`) : null;
});

/** Escapes text for XML. A key may consist of special characters, and this loop costs a third of `replace`. */
export function escapeXml(text: string): string {
  if (!SPECIAL.test(text)) return text;
  const pieces: string[] = [];
  let from = 0;
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at);
    const escaped = code < ESCAPES.length ? ESCAPES[code] : code >= 0xfffe ? `&#${code};` : null;
    if (typeof escaped !== "string") continue;
    if (from < at) pieces.push(text.slice(from, at));
    pieces.push(escaped);
    from = at + 1;
  }
  return pieces.join("") + text.slice(from);
}

/** Builds an element that holds text, or an empty string for null or undefined. */
export const leaf = (name: string, value: string | number | boolean | null | undefined): string =>
  value === null || value === undefined ? "" : `<${name}>${escapeXml(String(value))}</${name}>`;

/** Builds an element around children that are already XML. */
export const element = (name: string, ...children: readonly string[]): string =>
  `<${name}>${children.join("")}</${name}>`;

export const isoTime = (ms: number): string => new Date(ms - (ms % 1_000)).toISOString();

export function xmlDocument(root: string, ...children: readonly string[]): string {
  const open = root === "Error" || root === "PostResponse" ? root : `${root} xmlns="${NAMESPACE}"`;
  return [XML_DECLARATION, `<${open}>`, ...children, `</${root}>`].join("");
}

/** Builds an XML document from UTF-8 children. Large strings cost far more to join and pass between threads. */
export function xmlBytes(root: string, children: readonly Uint8Array[]): Uint8Array {
  const close = `</${root}>`;
  return joinBytes([utf8(xmlDocument(root).slice(0, -close.length)), ...children, utf8(close)]);
}

export const documentResponse = (body: string | Uint8Array): S3Response => ({
  status: 200,
  headers: { "content-type": "application/xml" },
  body,
});

export const xmlResponse = (root: string, ...children: readonly string[]): S3Response =>
  documentResponse(xmlDocument(root, ...children));

export const malformedXml = (detail: string): S3Error => new S3Error("MalformedXML", detail);

export class XmlElement {
  readonly name: string;
  private readonly value: Bun.XML.Value;

  constructor(name: string, value: Bun.XML.Value) {
    this.name = name;
    this.value = value;
  }

  all(name: string): XmlElement[] {
    const { value } = this;
    if (typeof value === "string" || !Object.hasOwn(value, name)) return [];
    const found = value[name] ?? [];
    return Array.isArray(found)
      ? found.map((child) => new XmlElement(name, child))
      : [new XmlElement(name, found)];
  }

  child(name: string): XmlElement | null {
    const found = this.all(name);
    if (found.length > 1) throw malformedXml(`${this.name} has more than one ${name}.`);
    return found[0] ?? null;
  }

  get content(): string {
    const text = typeof this.value === "string" ? this.value : (this.value["#text"] ?? "");
    return typeof text === "string" ? unmasked(text) : "";
  }

  text(name: string): string | null {
    return this.child(name)?.content ?? null;
  }

  required(name: string): string {
    const text = this.text(name);
    if (text === null) throw malformedXml(`${this.name} has no ${name}.`);
    return text;
  }

  flag(name: string): boolean | null {
    const text = this.text(name)?.trim().toLowerCase();
    if (text === undefined) return null;
    if (text !== "true" && text !== "false") throw malformedXml(`${name} must be true or false.`);
    return text === "true";
  }

  /** Refuses every element and text that the schema does not have. */
  check(schema: XmlSchema): void {
    const { value } = this;
    if (Object.keys(schema).length > 0 && this.content.trim() !== "")
      throw malformedXml(`${this.name} must hold elements, not text.`);
    for (const name of typeof value === "string" ? [] : Object.keys(value)) {
      if (/^[@#]/.test(name)) continue;
      const inner = Object.hasOwn(schema, name) ? schema[name] : undefined;
      if (inner === undefined) {
        const meant = Object.keys(schema).find((each) => each.toLowerCase() === name.toLowerCase());
        throw notImplemented(
          `${name} in ${this.name}${meant === undefined ? "" : ` (did you mean ${meant}?)`}`,
        );
      }
      for (const child of this.all(name)) child.check(inner);
    }
  }
}

/**
 * The escape that hides control characters from the XML parser: each becomes `MASK` and four hex
 * digits. Object keys may contain them, but XML 1.0 forbids them, even as character references.
 */
export const MASK = "\ufdd0";
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are what must be masked
const MASKED = /[\x01-\x08\x0b\x0c\x0e-\x1f\ufdd0\ufffe\uffff]/g;
const REFERENCE_OR_CDATA = /&#(x[\da-fA-F]{1,8}|\d{1,8});|<!\[CDATA\[.*?(?:\]\]>|$)/gs;

const maskRaw = (text: string): string =>
  text.replace(MASKED, (char) => MASK + char.charCodeAt(0).toString(16).padStart(4, "0"));

const masked = (text: string): string =>
  maskRaw(text).replace(REFERENCE_OR_CDATA, (all, digits: string | undefined) => {
    const code = Number(`0${digits}`);
    const mask = code <= 0xffff ? maskRaw(String.fromCharCode(code)) : "";
    return mask.length > 1 ? mask : all;
  });

const unmasked = (text: string): string =>
  text.replace(/\ufdd0(.{4})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));

function checkDepth(text: string): void {
  let depth = 0;
  for (let at = text.indexOf("<"); at >= 0; at = text.indexOf("<", at + 1)) {
    const next = text[at + 1];
    if (next === "/") depth--;
    else if (next !== "?" && next !== "!" && text[text.indexOf(">", at) - 1] !== "/") depth++;
    if (depth > DEPTH_MAX) throw malformedXml(`The XML is nested deeper than ${DEPTH_MAX} levels.`);
    at = Math.max(at, text.indexOf(">", at));
  }
}

export function parseXml(body: Uint8Array, ...roots: readonly string[]): XmlElement {
  let document: Bun.XML.Document;
  try {
    const text = fromUtf8(body);
    if (text.includes("<!DOCTYPE")) throw malformedXml("A DOCTYPE is not allowed.");
    checkDepth(text);
    document = Bun.XML.parse(masked(text));
  } catch (error) {
    throw error instanceof S3Error ? error : new S3Error("MalformedXML");
  }
  const [given = "", value = ""] = Object.entries(document)[0] ?? [];
  // Some SDK releases write the name of their own type, and S3 accepts it.
  const name = given === "CompletedMultipartUpload" ? "CompleteMultipartUpload" : given;
  if (!roots.includes(name)) throw malformedXml(`The root element must be ${roots[0]}.`);
  const root = new XmlElement(name, value);
  const schema = SCHEMAS[name];
  if (schema !== undefined) root.check(schema);
  return root;
}
