/**
 * The encrypted bodies of MinIO's admin API: a salt, the cipher's ID, a nonce, and then fragments that
 * are each sealed with a key derived from the caller's secret. One derivation takes 64 MiB and about
 * 0.2 s, so they run one at a time, on the runtime's thread pool.
 */
import { argon2, pbkdf2 } from "node:crypto";
import { concatBytes, joinBytes } from "../../../base/bytes.ts";
import { Semaphore } from "../../../base/semaphore.ts";
import type { Random } from "../../protocol/cipher.ts";
import { slowDown } from "../../protocol/errors.ts";

const SALT_BYTES = 32;
const HEADER_BYTES = SALT_BYTES + 1 + 8;
const FRAGMENT_BYTES = 16 * 1_024;
const TAG_BYTES = 16;
const LAST_FRAGMENT = 0x80;
/** The ciphers by their ID. A client without AES instructions uses the second. */
const SUITES = [
  { cipher: "AES-GCM", isArgon2: true },
  { cipher: "ChaCha20-Poly1305", isArgon2: true },
  { cipher: "AES-GCM", isArgon2: false },
] as const;
const ARGON2 = { passes: 1, memory: 64 * 1_024, parallelism: 4, tagLength: 32 };
const PBKDF2_ROUNDS = 8_192;
const WAITING_COUNT_MAX = 100;

const derivations = new Semaphore(1);

async function deriveKey(secret: string, salt: Uint8Array, isArgon2: boolean): Promise<Uint8Array> {
  if (derivations.waitingCount >= WAITING_COUNT_MAX) throw slowDown();
  await derivations.take();
  return new Promise<Uint8Array>((resolve, reject) => {
    const done = (error: Error | null, key: Uint8Array): void =>
      error ? reject(error) : resolve(key);
    if (isArgon2) argon2("argon2id", { ...ARGON2, message: secret, nonce: salt }, done);
    else pbkdf2(secret, salt, PBKDF2_ROUNDS, ARGON2.tagLength, "sha256", done);
  }).finally(derivations.release);
}

/** Seals or opens each fragment. Returns null for an unknown cipher, or data that is not authentic. */
async function transform(
  usage: "encrypt" | "decrypt",
  secret: string,
  header: Uint8Array,
  data: Uint8Array,
): Promise<Uint8Array[] | null> {
  const suite = SUITES[header[SALT_BYTES] ?? -1];
  if (suite === undefined || header.length < HEADER_BYTES) return null;
  const raw = await deriveKey(secret, header.slice(0, SALT_BYTES), suite.isArgon2);
  const { subtle } = crypto;
  const name = suite.cipher;
  const key = await subtle.importKey("raw-secret" as "raw", raw.slice(), name, false, [
    "encrypt",
    "decrypt",
  ]);
  const ivOf = (sequence: number): Uint8Array<ArrayBuffer> => {
    const iv = Uint8Array.of(...header.slice(SALT_BYTES + 1), 0, 0, 0, 0);
    new DataView(iv.buffer).setUint32(8, sequence, true);
    return iv;
  };
  const tag = new Uint8Array(await subtle.encrypt({ name, iv: ivOf(0) }, key, new Uint8Array(0)));
  const step = FRAGMENT_BYTES + (usage === "decrypt" ? TAG_BYTES : 0);
  const fragments: Uint8Array[] = [];
  for (let at = 0; at === 0 || at < data.length; at += step) {
    const flags = Uint8Array.of(at + step >= data.length ? LAST_FRAGMENT : 0);
    const additionalData = concatBytes(flags, tag).slice();
    const options = { name, iv: ivOf(fragments.length + 1), additionalData };
    const fragment = await subtle[usage](options, key, data.slice(at, at + step)).catch(() => null);
    if (fragment === null) return null;
    fragments.push(new Uint8Array(fragment));
  }
  return fragments;
}

export async function sealEnvelope(
  secret: string,
  data: Uint8Array,
  random: Random,
): Promise<Uint8Array> {
  const header = random(HEADER_BYTES);
  header[SALT_BYTES] = 0;
  return joinBytes([header, ...((await transform("encrypt", secret, header, data)) ?? [])]);
}

/** Returns null if the body was not sealed with this secret. */
export async function openEnvelope(secret: string, body: Uint8Array): Promise<Uint8Array | null> {
  const [header, data] = [body.slice(0, HEADER_BYTES), body.slice(HEADER_BYTES)];
  const fragments = await transform("decrypt", secret, header, data);
  return fragments && joinBytes(fragments);
}
