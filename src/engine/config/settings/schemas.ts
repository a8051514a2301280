/**
 * The forms of the values in the table of settings.
 */
import { isIP } from "node:net";
import { addressRange } from "../../base/address-range.ts";
import { fromHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { NODE_ID_PATTERN, type NodeId, nodeId } from "../../base/ids.ts";
import { type Endpoint, parseEndpoint } from "../../os/endpoint.ts";
import { parsePublicKey } from "../../wire/identity.ts";
import { parseTarget, TARGET_SYNTAX } from "../publish-config.ts";
import { durationSchema, sizeSchema, type TomlSchema, textSchema } from "../toml-section.ts";

export const MIB = 1_024 * 1_024;
export const DAY_MS = 86_400_000;

/** A schema for text, which `parse` reads. */
const parsedText = <T>(what: string, parse: (text: string) => T | null): TomlSchema<T> => ({
  what,
  parse: (value) => (typeof value === "string" ? parse(value) : null),
});

export const periodSchema = (leastMs: number): TomlSchema<number> =>
  durationSchema(leastMs, 365 * DAY_MS);
export const bytesSchema = (least: number): TomlSchema<number> =>
  sizeSchema(least, Number.MAX_SAFE_INTEGER);
export const pathSchema = (what = "a path"): TomlSchema<string> =>
  textSchema(what, /^\P{Cc}{1,4096}$/u);

/** A rate of the volumes. The lowest is the size of one resync transfer. */
export const rateSchema = (zero: string): TomlSchema<number> => ({
  what: `0 for ${zero}, or a whole number from ${MIB} on`,
  parse: (value) => (value === 0 ? 0 : bytesSchema(MIB).parse(value)),
});

export const nodeNameSchema: TomlSchema<NodeId> = parsedText(
  `a node name, ${NODE_ID_PATTERN}`,
  (text) => (NODE_ID_PATTERN.test(text) ? nodeId(text) : null),
);
export const hexSchema = (bytes: number): TomlSchema<Uint8Array> =>
  parsedText(`${bytes} bytes in lower-case hex`, (text) =>
    text.length === 2 * bytes ? fromHex(text) : null,
  );
export const publicKeySchema = parsedText("a public key, ed25519: and base64", (text) => {
  try {
    return parsePublicKey(text);
  } catch {
    return null; // the caller reports the bad value, with file and line
  }
});

/** C2SP: an origin has no plus sign and no white space, since vkeys and notes use both. */
export const originSchema = textSchema(
  "an origin of up to 200 visible characters without +",
  /^[\x21-\x2a\x2c-\x7e]{1,200}$/,
);

export const endpointSchema: TomlSchema<Endpoint> = parsedText("HOST:PORT", parseEndpoint);
export const clientUrlSchema = parsedText(
  "a URL such as https://HOST:PORT, without a path",
  (text) => (/^https?:\/\/[\w.:[\]-]{1,200}:\d+$/.test(text) && URL.canParse(text) ? text : null),
);
/** A signature covers the path, so a proxy cannot put S3 below one. */
export const publicUrlSchema = parsedText(
  "a URL such as https://s3.example.com, without a path",
  (text) =>
    /^https?:\/\/[\w.:[\]-]{1,260}\/?$/.test(text) ? (URL.parse(text)?.origin ?? null) : null,
);
export const domainSchema = textSchema("a lower-case host name", /^[a-z0-9.-]{1,190}$/);

const userNameSchema = textSchema("a user's name or ID, or *", /^(\*|\w[\w.@$-]{0,255})$/);
export const localUserSchema: TomlSchema<string> = {
  ...userNameSchema,
  parse: (value) => userNameSchema.parse(typeof value === "number" ? String(value) : value),
};

/** A range of every address is refused, since any client could then name its own. */
export const proxySchema = parsedText(
  "a proxy's IP address, or a range such as 10.1.0.0/16 that is not every address",
  (text) => ((addressRange(text)?.prefixLength ?? 0) > 0 ? text : null),
);

export const tokenSchema = textSchema("16 to 256 visible characters", /^[\x21-\x7e]{16,256}$/);
export const wordSchema = textSchema("visible ASCII characters", /^[!-~]{1,1024}$/);
export const targetSchema = parsedText(
  TARGET_SYNTAX,
  (text) => parseTarget(text, "/")?.name ?? null,
);

/** Returns a host name or an IP address as a certificate has it, or null if it is neither. */
export function certifiableName(text: string): string | null {
  const name = text.toLowerCase().replace(/^\[(.*)\]$|\.$/, "$1");
  if (isIP(name) === 6) return URL.parse(`http://[${name}]`)?.hostname.slice(1, -1) ?? null;
  const isName = /^(\*\.)?([\w-]{1,63}\.)*[\w-]{1,63}$/.test(name) && name.length <= 253;
  return isName ? name : null;
}
export const certifiableSchema = parsedText(
  "a host name or an IP address, without a port",
  certifiableName,
);

/** Reads a list that is typed with commas. */
export const wordsIn = (list: string): string[] => list.split(",").map((word) => word.trim());

/** Reads an option that takes one of two words, and returns whether it is `yes`. Throws BAD_OPTION. */
export function isChosen(option: string, word: string, yes: string, no: string): boolean {
  if (word === yes || word === no) return word === yes;
  throw new EngineError("BAD_OPTION", `--${option} is "${word}", expected ${yes} or ${no}`);
}
