/**
 * Multiplies blocks with factors of GF(256) and adds them, 16 bytes at a time. JavaScript has no vector
 * instructions, so the inner loop is one WebAssembly function, which is written out here. A product is the
 * XOR of two look-ups in tables of 16 entries, one for each half of the byte. Hot path.
 */
import { utf8 } from "../../../base/bytes.ts";
import { invariant } from "../../../base/invariant.ts";
import { type Factors, multiply } from "./field.ts";

const VECTOR_BYTES = 16;
/** The memory has the two tables of each factor, and then one slice of an input and of each output. */
const TABLE_BYTES = 2 * VECTOR_BYTES;
const INPUT_AT = 256 * TABLE_BYTES;
/** Blocks pass through in slices that stay in the CPU's cache. */
const SLICE_BYTES = 32 * 1_024;
const OUTPUT_COUNT_MAX = 2;
const PAGE_COUNT = Math.ceil((INPUT_AT + (1 + OUTPUT_COUNT_MAX) * SLICE_BYTES) / 65_536);

// The binary format of WebAssembly 2.0. Every number and length here is below 128, unless `leb128` writes it.
type Bytes = readonly number[];
const leb128 = (value: number): Bytes =>
  value < 128 ? [value] : [(value & 127) | 128, ...leb128(value >>> 7)];
const sized = (bytes: Bytes): Bytes => [...leb128(bytes.length), ...bytes];
const vector = (...items: Bytes[]): Bytes => [items.length, ...items.flat()];
const section = (id: number, ...items: Bytes[]): Bytes => [id, ...sized(vector(...items))];
const [I32, V128] = [0x7f, 0x7b];

const get = (local: number): Bytes => [0x20, local];
const set = (local: number, value: Bytes): Bytes => [...value, 0x21, local];
const constant = (value: number): Bytes => [0x41, value];
const add = (a: Bytes, b: Bytes): Bytes => [...a, ...b, 0x6a];
const isBelow = (a: Bytes, b: Bytes): Bytes => [...a, ...b, 0x49];
const doWhile = (body: Bytes[], test: Bytes): Bytes => [
  ...[0x03, 0x40],
  ...body.flat(),
  ...test,
  ...[0x0d, 0, 0x0b],
];
const simd = (opcode: number, ...operands: Bytes[]): Bytes => [
  ...operands.flat(),
  0xfd,
  ...leb128(opcode),
];
const ALIGNED = 4;
const load = (address: Bytes, offset = 0): Bytes => [...simd(0, address), ALIGNED, offset];
const store = (address: Bytes, value: Bytes): Bytes => [...simd(11, address, value), ALIGNED, 0];
const lookUp = (table: Bytes, indexes: Bytes): Bytes => simd(14, table, indexes);
const repeated = (byte: Bytes): Bytes => simd(15, byte);
const and = (a: Bytes, b: Bytes): Bytes => simd(78, a, b);
const xor = (a: Bytes, b: Bytes): Bytes => simd(81, a, b);
const shiftRight = (value: Bytes, bits: Bytes): Bytes => simd(141, value, bits);

/** Adds the bytes `[from, end)`, multiplied with the factor whose tables are at `table`, to those at `to`. */
type MultiplyAdd = (table: number, from: number, end: number, to: number) => void;

function multiplyAddBody(): Bytes {
  const [TABLE, FROM, END, TO] = [0, 1, 2, 3];
  const [LOW_TABLE, HIGH_TABLE, HALF_MASK, DATA] = [4, 5, 6, 7];
  const lowProduct = lookUp(get(LOW_TABLE), and(get(DATA), get(HALF_MASK)));
  const highHalves = and(shiftRight(get(DATA), constant(4)), get(HALF_MASK));
  const product = xor(lowProduct, lookUp(get(HIGH_TABLE), highHalves));
  return [
    ...vector([4, V128]),
    ...set(LOW_TABLE, load(get(TABLE))),
    ...set(HIGH_TABLE, load(get(TABLE), VECTOR_BYTES)),
    ...set(HALF_MASK, repeated(constant(0x0f))),
    ...doWhile(
      [
        set(DATA, load(get(FROM))),
        store(get(TO), xor(load(get(TO)), product)),
        set(FROM, add(get(FROM), constant(VECTOR_BYTES))),
        set(TO, add(get(TO), constant(VECTOR_BYTES))),
      ],
      isBelow(get(FROM), get(END)),
    ),
    0x0b,
  ];
}

function moduleBytes(): Uint8Array<ArrayBuffer> {
  const [TYPES, FUNCTIONS, MEMORIES, EXPORTS, BODIES] = [1, 3, 5, 7, 10];
  const [OF_FUNCTION, OF_MEMORY] = [0, 2];
  const exported = (name: string, kind: number): Bytes => [...sized([...utf8(name)]), kind, 0];
  return Uint8Array.from([
    ...utf8("\0asm"),
    ...[1, 0, 0, 0],
    ...section(TYPES, [0x60, ...vector([I32], [I32], [I32], [I32]), ...vector()]),
    ...section(FUNCTIONS, [0]),
    ...section(MEMORIES, [0, PAGE_COUNT]),
    ...section(EXPORTS, exported("multiplyAdd", OF_FUNCTION), exported("memory", OF_MEMORY)),
    ...section(BODIES, sized(multiplyAddBody())),
  ]);
}

type Kernel = { readonly multiplyAdd: MultiplyAdd; readonly memory: Uint8Array };
/** This thread's instance, or null before its first use. It keeps nothing between calls. */
let kernel: Kernel | null = null;

function newKernel(): Kernel {
  const { exports } = new WebAssembly.Instance(new WebAssembly.Module(moduleBytes()));
  const memory = new Uint8Array((exports["memory"] as WebAssembly.Memory).buffer);
  for (let factor = 0; factor < 256; factor++)
    for (let half = 0; half < VECTOR_BYTES; half++) {
      memory[factor * TABLE_BYTES + half] = multiply(factor, half);
      memory[factor * TABLE_BYTES + VECTOR_BYTES + half] = multiply(factor, half << 4);
    }
  return { multiplyAdd: exports["multiplyAdd"] as MultiplyAdd, memory };
}

/** A buffer to fill, and the factor of each input. */
export type Combination = { readonly factors: Factors; readonly into: Uint8Array };

/** Fills each output with the sum of the inputs, multiplied with its factors. A shorter input ends in zeros. */
export function combine(inputs: readonly Uint8Array[], outputs: readonly Combination[]): void {
  invariant(outputs.length <= OUTPUT_COUNT_MAX, "no code has more parity than the kernel computes");
  kernel ??= newKernel();
  const { multiplyAdd, memory } = kernel;
  const outputAt = (index: number): number => INPUT_AT + (1 + index) * SLICE_BYTES;
  const length = Math.max(0, ...outputs.map(({ into }) => into.length));
  for (let from = 0; from < length; from += SLICE_BYTES) {
    const sliceBytes = Math.min(SLICE_BYTES, length - from);
    for (const index of outputs.keys())
      memory.fill(0, outputAt(index), outputAt(index) + sliceBytes);
    for (const [column, input] of inputs.entries()) {
      const slice = input.subarray(from, from + sliceBytes);
      if (slice.length === 0) continue;
      const end = INPUT_AT + slice.length;
      memory.set(slice, INPUT_AT);
      memory.fill(0, end, Math.ceil(end / VECTOR_BYTES) * VECTOR_BYTES);
      for (const [index, { factors }] of outputs.entries())
        multiplyAdd((factors[column] ?? 0) * TABLE_BYTES, INPUT_AT, end, outputAt(index));
    }
    for (const [index, { into }] of outputs.entries()) {
      const bytes = Math.min(sliceBytes, into.length - from);
      if (bytes > 0) into.set(memory.subarray(outputAt(index), outputAt(index) + bytes), from);
    }
  }
}
