/**
 * Reads the XML that the gateway writes. The gateway's own parser is part of Bun, and the browser's
 * would refuse a name with a control character.
 */
import { MASK, XmlElement } from "../../s3/api/body/xml.ts";

type Tree = { [name: string]: Tree[] | string };

const TOKEN = /<(\/?)(\w+)[^>]*>([^<]*)/g;
const ENTITIES: Readonly<Record<string, string>> = { amp: "&", lt: "<", gt: ">", quot: '"' };

const unescaped = (text: string): string =>
  text.replace(/&(?:#(\d+)|(\w+));/g, (all, code: string | undefined, name: string) =>
    code === undefined ? (ENTITIES[name] ?? all) : String.fromCharCode(Number(code)),
  );

export function readXml(text: string): XmlElement {
  const open: Tree[] = [];
  for (const [, slash, name = "", content = ""] of text.matchAll(TOKEN)) {
    const parent = open.at(-1) ?? {};
    if (slash === "") {
      const child = { "#text": unescaped(content).replaceAll(MASK, `${MASK}fdd0`) };
      parent[name] ??= [];
      (parent[name] as Tree[]).push(child);
      open.push(child);
    } else if (open.pop() && open.length === 0)
      return new XmlElement(name, parent as Bun.XML.Value);
  }
  return new XmlElement("", "");
}
