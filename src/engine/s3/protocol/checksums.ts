/**
 * The checksums of S3. CRC32C, CRC64NVME and the xxHashes come from hash-wasm. The CRC of a multipart
 * object is combined from the CRCs of its parts, without reading any data.
 */
import { crc32 } from "node:zlib";
import {
  createCRC32,
  createCRC64,
  createXXHash3,
  createXXHash64,
  createXXHash128,
  type IHasher,
} from "hash-wasm";
import { fromBase64, joinBytes } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import type { Checksum } from "../metadata/schema.ts";
import { notImplemented, S3Error } from "./errors.ts";

/** Digest length in bytes; for a CRC also its reflected polynomial. */
const ALGORITHMS = {
  CRC32: { bytes: 4, polynomial: 0xedb8_8320n },
  CRC32C: { bytes: 4, polynomial: 0x82f6_3b78n },
  CRC64NVME: { bytes: 8, polynomial: 0x9a6c_9329_ac4b_c9b5n },
  SHA1: { bytes: 20, polynomial: null },
  SHA256: { bytes: 32, polynomial: null },
  SHA512: { bytes: 64, polynomial: null },
  MD5: { bytes: 16, polynomial: null },
  XXHASH64: { bytes: 8, polynomial: null },
  XXHASH3: { bytes: 8, polynomial: null },
  XXHASH128: { bytes: 16, polynomial: null },
} as const;
export type Algorithm = keyof typeof ALGORITHMS;
export const ALGORITHM_NAMES = Object.keys(ALGORITHMS) as Algorithm[];

export type Hasher = { update(data: Uint8Array): void; digest(): Uint8Array };

/** A shared WebAssembly hasher. One per request would cost too much, so requests save and restore its state. */
type Engine = { readonly wasm: IHasher; user: { state: Uint8Array | null } | null };
const engines = new Map<Algorithm, Engine>();

/** Loads the WebAssembly hashers. It must finish before the first request. */
export async function loadChecksums(): Promise<void> {
  if (engines.size > 0) return;
  const castagnoli = await createCRC32(Number(ALGORITHMS.CRC32C.polynomial));
  const nvme = await createCRC64(ALGORITHMS.CRC64NVME.polynomial.toString(16));
  engines.set("CRC32C", { wasm: castagnoli, user: null });
  engines.set("CRC64NVME", { wasm: nvme, user: null });
  engines.set("XXHASH64", { wasm: await createXXHash64(), user: null });
  engines.set("XXHASH3", { wasm: await createXXHash3(), user: null });
  engines.set("XXHASH128", { wasm: await createXXHash128(), user: null });
}

function wasmHasher(algorithm: Algorithm): Hasher {
  const engine = engines.get(algorithm);
  invariant(engine !== undefined, "the checksums are loaded before they are used");
  const user: Engine["user"] = { state: null };
  const take = (): IHasher => {
    if (engine.user === user) return engine.wasm;
    if (engine.user !== null) engine.user.state = engine.wasm.save();
    engine.user = user;
    return user.state === null ? engine.wasm.init() : engine.wasm.load(user.state);
  };
  return {
    update: (data) => void take().update(data),
    digest() {
      const digest = take().digest("hex");
      engine.user = null;
      return Uint8Array.fromHex(digest);
    },
  };
}

const NATIVE: Partial<Record<Algorithm, Bun.SupportedCryptoAlgorithms>> = {
  SHA1: "sha1",
  SHA256: "sha256",
  SHA512: "sha512",
  MD5: "md5",
};

export function hasherOf(algorithm: Algorithm): Hasher {
  const native = NATIVE[algorithm];
  if (native !== undefined) return new Bun.CryptoHasher(native);
  if (algorithm !== "CRC32") return wasmHasher(algorithm);
  let crc = 0;
  return {
    update(data) {
      crc = crc32(data, crc);
    },
    digest: () => bytesOf(BigInt(crc), 4),
  };
}

const bytesOf = (value: bigint, length: number): Uint8Array =>
  Uint8Array.fromHex(value.toString(16).padStart(2 * length, "0"));

export const checksumHeaderOf = (algorithm: string): string =>
  `x-amz-checksum-${algorithm.toLowerCase()}`;
export const isCrc = (algorithm: Algorithm): boolean => ALGORITHMS[algorithm].polynomial !== null;
export const checksumType = ({ value }: Checksum): string =>
  value.includes("-") ? "COMPOSITE" : "FULL_OBJECT";

export function parseAlgorithm(text: string): Algorithm {
  const algorithm = ALGORITHM_NAMES.find((name) => name === text.toUpperCase());
  if (algorithm === undefined) throw notImplemented(`The checksum algorithm ${text}`);
  return algorithm;
}

const NOT_VALUES = ["algorithm", "mode", "type"].map(checksumHeaderOf);

/** The algorithm that a header or trailer of this name carries; null for any other name. */
export function algorithmIn(name: string): Algorithm | null {
  const prefix = checksumHeaderOf("");
  if (!name.startsWith(prefix) || NOT_VALUES.includes(name)) return null;
  return parseAlgorithm(name.slice(prefix.length));
}

/** The one `x-amz-checksum-*` value among these headers, if any. */
export function checksumIn(
  headers: ReadonlyMap<string, string>,
): { readonly algorithm: Algorithm; readonly value: string } | null {
  let found: { algorithm: Algorithm; value: string } | null = null;
  for (const [name, value] of headers) {
    const algorithm = algorithmIn(name);
    if (algorithm === null) continue;
    if (found !== null) throw new S3Error("InvalidRequest", "Only one checksum may be given.");
    found = { algorithm, value };
  }
  return found;
}

export const checksumHeaders = (checksum: Checksum | null): Record<string, string> =>
  checksum === null
    ? {}
    : {
        [checksumHeaderOf(checksum.algorithm)]: checksum.value,
        "x-amz-checksum-type": checksumType(checksum),
      };

type Summed = { readonly size: number; readonly checksum: Checksum | null };
const digestOf = ({ checksum }: Summed): Uint8Array =>
  fromBase64(checksum?.value ?? "") ?? new Uint8Array(0);

/** Returns a multipart object's composite checksum: the hash of its parts' checksums, then `-COUNT`. */
export function compositeChecksum(algorithm: Algorithm, parts: readonly Summed[]): string {
  const hasher = hasherOf(algorithm);
  hasher.update(joinBytes(parts.map(digestOf)));
  return `${hasher.digest().toBase64()}-${parts.length}`;
}

/** A polynomial of up to 64 bits, as its high and low half. With BigInt, 10,000 parts take seconds. */
type Halves = readonly [high: number, low: number];
const halvesOf = (value: bigint): Halves => [
  Number(value >> 32n) | 0,
  Number(value & 0xffff_ffffn) | 0,
];

/** Multiplies two polynomials modulo a CRC's polynomial. Bits are reflected: the highest stands for x^0. */
function multiply(a: Halves, b: Halves, polynomial: Halves, bits: number): Halves {
  let [high, low, termHigh, termLow] = [0, 0, b[0], b[1]];
  for (let bit = bits - 1; bit >= 0; bit--) {
    const taken = -((bit < 32 ? a[1] >>> bit : a[0] >>> (bit - 32)) & 1);
    high ^= termHigh & taken;
    low ^= termLow & taken;
    const carried = -(termLow & 1);
    termLow = ((termLow >>> 1) | (termHigh << 31)) ^ (polynomial[1] & carried);
    termHigh = (termHigh >>> 1) ^ (polynomial[0] & carried);
  }
  return [high, low];
}

/** Combines the parts' CRCs into the object's: crc(A ‖ B) = crc(A) · x^(8·|B|) + crc(B), modulo the polynomial. */
export function combinedCrcOf(algorithm: Algorithm, parts: readonly Summed[]): string {
  const { bytes, polynomial } = ALGORITHMS[algorithm];
  invariant(polynomial !== null, "only CRCs are combined");
  const modulus = halvesOf(polynomial);
  const times = (a: Halves, b: Halves): Halves => multiply(a, b, modulus, 8 * bytes);
  // x^8, x^16, x^32 and so on: one for each bit of a size.
  const squares = [halvesOf(1n << BigInt(8 * bytes - 9))];
  let crc: Halves = [0, 0];
  for (const part of parts) {
    for (let rest = part.size, at = 0; rest > 0; rest = Math.floor(rest / 2), at++) {
      const square = squares[at] as Halves;
      squares[at + 1] ??= times(square, square);
      if (rest % 2 === 1) crc = times(crc, square);
    }
    const [high, low] = halvesOf(BigInt(`0x0${digestOf(part).toHex()}`));
    crc = [crc[0] ^ high, crc[1] ^ low];
  }
  const hex = crc.map((half) => (half >>> 0).toString(16).padStart(8, "0")).join("");
  return Uint8Array.fromHex(hex.slice(-2 * bytes)).toBase64();
}
