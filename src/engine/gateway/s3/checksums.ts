/**
 * The checksums of S3: CRC32, CRC32C, CRC64NVME, SHA-1 and SHA-256. CRC32C and CRC64NVME come from
 * hash-wasm. The CRC of a multipart object is combined from the CRCs of its parts, without reading
 * any data.
 */
import { crc32 } from "node:zlib";
import { createCRC32, createCRC64, type IHasher } from "hash-wasm";
import { fromBase64, joinBytes } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import type { Checksum } from "../../table/schema.ts";
import { notImplemented, S3Error } from "./errors.ts";

/** Digest length in bytes; for a CRC also its reflected polynomial. */
const ALGORITHMS = {
  CRC32: { bytes: 4, polynomial: 0xedb8_8320n },
  CRC32C: { bytes: 4, polynomial: 0x82f6_3b78n },
  CRC64NVME: { bytes: 8, polynomial: 0x9a6c_9329_ac4b_c9b5n },
  SHA1: { bytes: 20, polynomial: null },
  SHA256: { bytes: 32, polynomial: null },
} as const;
export type Algorithm = keyof typeof ALGORITHMS;
export const ALGORITHM_NAMES = Object.keys(ALGORITHMS) as Algorithm[];

export type Hasher = { update(data: Uint8Array): void; digest(): Uint8Array };

/** An instance is too costly to make per request, so requests take turns and save their state. */
type Engine = { readonly wasm: IHasher; user: { state: Uint8Array | null } | null };
const engines = new Map<Algorithm, Engine>();

/** Must have finished before the first request. */
export async function loadChecksums(): Promise<void> {
  if (engines.size > 0) return;
  const castagnoli = await createCRC32(Number(ALGORITHMS.CRC32C.polynomial));
  const nvme = await createCRC64(ALGORITHMS.CRC64NVME.polynomial.toString(16));
  engines.set("CRC32C", { wasm: castagnoli, user: null });
  engines.set("CRC64NVME", { wasm: nvme, user: null });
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

export function hasherOf(algorithm: Algorithm): Hasher {
  if (algorithm === "SHA1" || algorithm === "SHA256")
    return new Bun.CryptoHasher(algorithm === "SHA1" ? "sha1" : "sha256");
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

export const headerOf = (algorithm: string): string => `x-amz-checksum-${algorithm.toLowerCase()}`;
export const isCrc = (algorithm: Algorithm): boolean => ALGORITHMS[algorithm].polynomial !== null;
export const typeOf = ({ value }: Checksum): string =>
  value.includes("-") ? "COMPOSITE" : "FULL_OBJECT";

export function parseAlgorithm(text: string): Algorithm {
  const algorithm = ALGORITHM_NAMES.find((name) => name === text.toUpperCase());
  if (algorithm === undefined) throw notImplemented(`The checksum algorithm ${text}`);
  return algorithm;
}

const NOT_VALUES = ["algorithm", "mode", "type"].map(headerOf);

/** The algorithm that a header or trailer of this name carries; null for any other name. */
export function algorithmIn(name: string): Algorithm | null {
  const prefix = headerOf("");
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
    : { [headerOf(checksum.algorithm)]: checksum.value, "x-amz-checksum-type": typeOf(checksum) };

type Summed = { readonly size: number; readonly checksum: Checksum | null };
const digestOf = ({ checksum }: Summed): Uint8Array =>
  fromBase64(checksum?.value ?? "") ?? new Uint8Array(0);

/** The checksum of the parts' checksums, with their number. */
export function compositeOf(algorithm: Algorithm, parts: readonly Summed[]): string {
  const hasher = hasherOf(algorithm);
  hasher.update(joinBytes(parts.map(digestOf)));
  return `${hasher.digest().toBase64()}-${parts.length}`;
}

/** crc(A ‖ B) = crc(A) · x^(8·|B|) + crc(B), in the field of the CRC's polynomial. */
export function combinedCrcOf(algorithm: Algorithm, parts: readonly Summed[]): string {
  const { bytes, polynomial } = ALGORITHMS[algorithm];
  invariant(polynomial !== null, "only CRCs are combined");
  const one = 1n << BigInt(8 * bytes - 1);
  const multiply = (a: bigint, b: bigint): bigint => {
    let product = 0n;
    for (let bit = one, term = b; bit > 0n; bit >>= 1n) {
      if ((a & bit) !== 0n) product ^= term;
      term = (term & 1n) === 0n ? term >> 1n : (term >> 1n) ^ polynomial;
    }
    return product;
  };
  const shifts = new Map<number, bigint>([
    [0, one],
    [1, one >> 8n],
  ]);
  const shiftOf = (size: number): bigint => {
    let shift = shifts.get(size);
    if (shift === undefined) {
      const half = shiftOf(Math.floor(size / 2));
      shift = multiply(multiply(half, half), shiftOf(size % 2));
      shifts.set(size, shift);
    }
    return shift;
  };
  let crc = 0n;
  for (const part of parts)
    crc = multiply(crc, shiftOf(part.size)) ^ BigInt(`0x${digestOf(part).toHex()}`);
  return bytesOf(crc, bytes).toBase64();
}
