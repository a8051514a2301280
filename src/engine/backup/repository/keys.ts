/**
 * The key of a repository (docs/design/backup.md): the file that holds it under a passphrase, and its
 * operations. Everything else in the repository is compressed and then sealed with it.
 */

import { createHmac, scrypt } from "node:crypto";
import { freeBuffer, fromHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { random } from "../../os/random.ts";
import { deriveFromSecret } from "../../s3/policy/keys.ts";
import { KEY_BYTES, seal, unseal } from "../../s3/protocol/cipher.ts";

export const KEY_FILE = "key";
const FORMAT = 1;
/** With these parameters scrypt takes 32 MiB of memory and about a quarter of a second. */
const COST: ScryptCost = { N: 2 ** 15, r: 8, p: 3 };
const COST_BYTES_MAX = 1_024 ** 3;
const SALT_BYTES = 16;
export const ID_BYTES = 16;

/** The parameters of scrypt. */
export type ScryptCost = Readonly<Record<"N" | "r" | "p", number>>;

/** Names a blob: 16 bytes in hex. */
export type BlobId = string;

export class RepositoryKeys {
  private readonly sealing: Uint8Array;
  private readonly content: Uint8Array;
  private readonly naming: Uint8Array;

  constructor(master: Uint8Array) {
    this.sealing = deriveFromSecret(master, "cairn backup sealing", KEY_BYTES);
    this.content = deriveFromSecret(master, "cairn backup content", KEY_BYTES);
    this.naming = deriveFromSecret(master, "cairn backup naming", KEY_BYTES);
  }

  idOf(data: Uint8Array): BlobId {
    return macOf(this.content, data);
  }

  /** Derives a blob ID from a name whose data never changes, so that the data need not be read. */
  idOfName(name: string): BlobId {
    return macOf(this.naming, utf8(name));
  }

  seal(context: string, data: Uint8Array): Uint8Array {
    const packed = Bun.zstdCompressSync(data, { level: 1 });
    const sealed = seal(this.sealing, context, packed, random);
    freeBuffer(packed);
    return sealed;
  }

  /** Decrypts and decompresses data. Returns null if it was changed, or sealed with another context. */
  open(context: string, sealed: Uint8Array): Uint8Array | null {
    const packed = unseal(this.sealing, context, sealed);
    if (packed === null) return null;
    const data = Bun.zstdDecompressSync(packed);
    freeBuffer(packed);
    return new Uint8Array(data.buffer, data.byteOffset, data.length);
  }
}

const macOf = (key: Uint8Array, data: Uint8Array): BlobId =>
  createHmac("sha256", key)
    .update(data)
    .digest("hex")
    .slice(0, 2 * ID_BYTES);

const stretched = (passphrase: string, salt: Uint8Array, cost: ScryptCost): Promise<Uint8Array> =>
  new Promise((resolve, reject) =>
    scrypt(
      passphrase.normalize("NFC"),
      salt,
      KEY_BYTES,
      { ...cost, maxmem: COST_BYTES_MAX },
      (error, key) => (error ? reject(error) : resolve(key)),
    ),
  );

const sumLine = (text: string): string => `sha256 ${Bun.SHA256.hash(text, "hex")}\n`;

export async function newKeyFile(
  passphrase: string,
  cost = COST,
  master: Uint8Array = random(KEY_BYTES),
): Promise<{ keys: RepositoryKeys; file: Uint8Array }> {
  // All invalid UTF-8 is decoded to this one character, so different passphrases would be equal.
  if (passphrase.includes("\ufffd"))
    throw new EngineError("USAGE", "the passphrase is not valid UTF-8");
  if (passphrase.trim() === "")
    throw new EngineError("USAGE", "the passphrase is only white space");
  const salt = random(SALT_BYTES);
  const sealed = seal(await stretched(passphrase.trim(), salt, cost), KEY_FILE, master, random);
  const text = `cairn backup ${FORMAT}\nscrypt ${cost.N} ${cost.r} ${cost.p}\nsalt ${salt.toHex()}\nkey ${sealed.toHex()}\n`;
  return { keys: new RepositoryKeys(master), file: utf8(text + sumLine(text)) };
}

/**
 * Decrypts the master key. A checksum distinguishes damage from a wrong passphrase. Throws
 * BACKUP_DAMAGED, STORE_FORMAT or BACKUP_PASSPHRASE.
 */
export async function decryptMasterKey(
  name: string,
  file: Uint8Array,
  passphrase: () => Promise<string>,
): Promise<Uint8Array> {
  // Normalise white space, which a password manager or a mail program may have changed in the key file.
  const whole = `${new TextDecoder().decode(file.subarray(0, 4_096))}\n`
    .replace(/[ \t\r\n]*[\r\n][ \t\r\n]*/g, "\n")
    .replace(/^[ \t\n]+/, "");
  const text = whole.slice(0, Math.max(0, whole.lastIndexOf("sha256 ")));
  const damaged = new EngineError("BACKUP_DAMAGED", `${name}: the file ${KEY_FILE} is damaged`);
  const format = /^cairn backup (\d+)\n/.exec(text)?.[1];
  if (format === undefined || whole !== text + sumLine(text)) throw damaged;
  if (Number(format) !== FORMAT)
    throw new EngineError(
      "STORE_FORMAT",
      `${name} has format ${format}, this build reads ${FORMAT}`,
    );
  const fields = /\nscrypt (\d{1,7}) (\d\d?) (\d\d?)\nsalt (\w+)\nkey (\w+)\n$/.exec(text) ?? [];
  const [N = 0, r = 0, p = 0] = fields.slice(1, 4).map(Number);
  const [salt, sealed] = fields.slice(4).map(fromHex);
  if (!salt || !sealed) throw damaged;
  const given = await passphrase();
  // Up to 0.9.0, a variable or a prompt made the white space around it a part of the passphrase.
  for (const each of new Set([given.trim(), given])) {
    const master = unseal(await stretched(each, salt, { N, r, p }), KEY_FILE, sealed);
    if (master !== null) return master;
  }
  throw new EngineError("BACKUP_PASSPHRASE", `the passphrase does not open ${name}`);
}
