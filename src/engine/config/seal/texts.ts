/**
 * Seals and opens the text of a node's files. A reader accepts a secret in either form, so an interrupted
 * change loses nothing, and an operator can still put a plain file or token in place.
 */

import { EngineError } from "../../base/errors.ts";
import { isObject } from "../../base/shape.ts";
import { readText, type SizeLimit } from "../../os/read-whole.ts";
import { STRING_OR_COMMENT } from "../checked-edit.ts";
import { settingOf } from "../settings/table.ts";
import { parseToml } from "../toml-section.ts";
import { findSealKey } from "./keys.ts";
import {
  hasSealedWord,
  keyIdOfWord,
  openWord,
  SEALED_WORD,
  type SealKey,
  sealWord,
} from "./words.ts";

const PRIVATE_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----/gs;

/** Replaces each sealed word in the text of a file by its secret. Throws SEAL_KEY or IDENTITY_CORRUPT. */
export const openText = (path: string, text: string): string =>
  text.replace(SEALED_WORD, (word) => {
    const id = keyIdOfWord(word);
    const secret = id === null ? null : openWord(findSealKey(id, path), word);
    if (secret !== null) return secret;
    throw new EngineError("IDENTITY_CORRUPT", `${path} has a sealed secret that is damaged`, {
      hint: "put back a copy of that file or setting, sealed or plain, or replace the node",
    });
  });

/** Reads a text file like `readText`, and opens what is sealed in it. */
export const readOpened = async (path: string, limit: SizeLimit): Promise<string> =>
  openText(path, await readText(path, limit));

/** Seals a file that is a secret. The certificates beside a private key stay readable for other programs. */
export function sealText(key: SealKey | null, text: string): string {
  if (key === null) return text;
  if (text.search(PRIVATE_KEY) >= 0) return text.replace(PRIVATE_KEY, (pem) => sealWord(key, pem));
  return `${sealWord(key, text.replace(/\n$/, ""))}\n`;
}

/** Replaces the strings of a TOML text for which `change` returns a new value, and keeps its layout. */
const withStrings = (text: string, change: (value: string) => string | null): string =>
  text.replace(STRING_OR_COMMENT, (literal) => {
    if (literal.startsWith("#")) return literal;
    const changed = change((Bun.TOML.parse(`value = ${literal}`) as { value: string }).value);
    return changed === null ? literal : JSON.stringify(changed);
  });

/** Opens the sealed values of a config. Throws like `openText`, or BAD_CONFIG. */
export function openConfig(path: string, text: string): string {
  if (!hasSealedWord(text)) return text;
  parseToml(path, text); // the strings of a text that does not parse cannot be told apart
  return withStrings(text, (value) => (hasSealedWord(value) ? openText(path, value) : null));
}

function secretsIn(value: unknown, setting: string): string[] {
  if (typeof value === "string") return settingOf(setting)?.isSecret ? [value] : [];
  const entries = isObject(value) || Array.isArray(value) ? Object.entries(value) : [];
  return entries.flatMap(([key, inner]) => secretsIn(inner, setting ? `${setting}.${key}` : key));
}

/** Seals the secret values of an open config. Throws BAD_CONFIG. */
export function sealConfig(key: SealKey | null, path: string, text: string): string {
  if (key === null) return text;
  const secrets = secretsIn(parseToml(path, text), "");
  return withStrings(text, (value) => (secrets.includes(value) ? sealWord(key, value) : null));
}
