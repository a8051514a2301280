/** Searches every file below a directory for secrets, as bytes, as hex and as base64 at any offset. */
import { readdirSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";

export type Secrets = Readonly<Record<string, string | Uint8Array>>;

function formsOf(secret: string | Uint8Array): Buffer[] {
  const isHex = typeof secret === "string" && /^([0-9a-f]{2})+$/.test(secret);
  const all = [Buffer.from(secret), ...(isHex ? [Buffer.from(secret, "hex")] : [])];
  return all.flatMap((bytes) => {
    const hex = bytes.toString("hex");
    const encoded = [0, 1, 2].flatMap((skip) => {
      const groups = bytes.subarray(skip, bytes.length - ((bytes.length - skip) % 3));
      return [groups.toString("base64"), groups.toString("base64url")];
    });
    return [bytes, ...[hex, hex.toUpperCase(), ...encoded].map((text) => Buffer.from(text))];
  });
}

export const filesBelow = (dir: string): string[] =>
  readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));

/** Returns `SECRET in FILE` for each find. */
export function secretsFoundIn(dir: string, secrets: Secrets): string[] {
  const forms = Object.entries(secrets).map(([name, secret]) => ({ name, all: formsOf(secret) }));
  return filesBelow(dir).flatMap((path) => {
    const stored = readFileSync(path);
    // PEM breaks its base64 into lines.
    const isPem = stored.includes("-----BEGIN");
    const bytes = isPem
      ? Buffer.concat([stored, Buffer.from(stored.toString().replaceAll("\n", ""))])
      : stored;
    const found = forms.filter(({ all }) => all.some((form) => bytes.includes(form)));
    return found.map(({ name }) => `${name} in ${relative(dir, path)}`);
  });
}
