/**
 * The arithmetic of the erasure codes: the field GF(256), and a systematic Cauchy code over it. Shards on
 * disk depend on every number here.
 */
import { invariant } from "../../../base/invariant.ts";

/** The polynomial x^8 + x^4 + x^3 + x^2 + 1, of which 2 is a generator. */
const POLYNOMIAL = 0x11d;
const NONZERO_COUNT = 255;

const POWERS = new Uint8Array(NONZERO_COUNT);
const LOGARITHMS = new Uint8Array(NONZERO_COUNT + 1);
for (let [exponent, power] = [0, 1]; exponent < NONZERO_COUNT; exponent++) {
  POWERS[exponent] = power;
  LOGARITHMS[power] = exponent;
  power = power & 0x80 ? (power << 1) ^ POLYNOMIAL : power << 1;
}

const logarithmOf = (value: number): number => LOGARITHMS[value] ?? 0;
const powerOf = (exponent: number): number => POWERS[exponent % NONZERO_COUNT] ?? 0;

export const multiply = (a: number, b: number): number =>
  a === 0 || b === 0 ? 0 : powerOf(logarithmOf(a) + logarithmOf(b));

const inverseOf = (value: number): number => powerOf(NONZERO_COUNT - logarithmOf(value));

/** The factors by which a stripe's data blocks are multiplied and then added, to give one block. */
export type Factors = readonly number[];

/** Returns the factors of a shard. Each column is scaled so that the first parity is the XOR of the data. */
export const factorsOf = (dataCount: number, position: number): Factors =>
  Array.from({ length: dataCount }, (_, column) =>
    position < dataCount
      ? Number(column === position)
      : multiply(dataCount ^ column, inverseOf(position ^ column)),
  );

/** Inverts a square matrix by Gauss-Jordan elimination. The rows of any different shards have an inverse. */
export function invert(matrix: readonly Factors[]): Factors[] {
  const { length } = matrix;
  const rows = matrix.map((row, at) => [...row, ...factorsOf(length, at)]);
  for (let column = 0; column < length; column++) {
    const found = rows.findIndex((row, at) => at >= column && row[column] !== 0);
    const [unscaled] = found < 0 ? [] : rows.splice(found, 1);
    invariant(unscaled !== undefined, "a stripe is decoded from different shards");
    const scale = inverseOf(unscaled[column] ?? 0);
    const pivot = unscaled.map((value) => multiply(value, scale));
    for (const [at, row] of rows.entries())
      rows[at] = row.map((value, each) => value ^ multiply(row[column] ?? 0, pivot[each] ?? 0));
    rows.splice(column, 0, pivot);
  }
  return rows.map((row) => row.slice(length));
}
