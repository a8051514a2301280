/**
 * A checkpoint of an object graph, restored in place (docs/design/simulator.md). A world holds
 * closures, which cannot be copied. They stay valid, though, if every object gets its old contents
 * back and keeps its identity. The checkpoint sees what properties, arrays, maps and sets lead to.
 * It cannot see the variables of a closure or a suspended generator, so its user must know that
 * none of those holds state that can still change.
 */

type Fields = Record<string, unknown>;

/** Byte strings below this length, such as keys and hashes, are numerous and share one buffer in a checkpoint. */
const LONG_BYTES_MIN = 512;

export class Checkpoint {
  private readonly objects: [Fields, Fields][] = [];
  private readonly arrays: [unknown[], unknown[]][] = [];
  private readonly maps: [Map<unknown, unknown>, Map<unknown, unknown>][] = [];
  private readonly sets: [Set<unknown>, unknown[]][] = [];
  private readonly long = new Map<ArrayBufferView, Uint8Array>();
  private readonly short: Uint8Array[] = [];
  private readonly shortCopies: Uint8Array;

  /** Saves all that `root` leads to. Long byte strings unchanged since the checkpoint `earlier` share its copies. */
  constructor(root: object, earlier?: Checkpoint) {
    const reached = new Set<object>([root]);
    const reach = (value: unknown): void => {
      if (typeof value !== "object" || value === null) return;
      if (value instanceof Uint8Array && value.length < LONG_BYTES_MIN) this.short.push(value);
      else reached.add(value);
    };
    // A set's iterator also visits what is added meanwhile.
    for (const object of reached) {
      if (ArrayBuffer.isView(object)) this.saveLong(object, earlier);
      else this.save(object, reach);
    }
    this.shortCopies = new Uint8Array(this.short.reduce((sum, { length }) => sum + length, 0));
    let at = 0;
    for (const bytes of this.short) {
      this.shortCopies.set(bytes, at);
      at += bytes.length;
    }
  }

  /** Restores the saved state. It may be called any number of times. */
  restore(): void {
    for (const [object, fields] of this.objects) restoreFields(object, fields);
    for (const [array, items] of this.arrays) restoreItems(array, items);
    for (const [map, entries] of this.maps) {
      map.clear();
      for (const [key, value] of entries) map.set(key, value);
    }
    for (const [set, items] of this.sets) {
      set.clear();
      for (const item of items) set.add(item);
    }
    for (const [view, copy] of this.long) bytesOf(view).set(copy);
    let at = 0;
    for (const bytes of this.short)
      for (let index = 0; index < bytes.length; index++) bytes[index] = this.shortCopies[at++] ?? 0;
  }

  private save(object: object, reach: (value: unknown) => void): void {
    if (Array.isArray(object)) {
      this.arrays.push([object, object.slice()]);
      for (const item of object) reach(item);
    } else if (object instanceof Map) {
      this.maps.push([object, new Map(object)]);
      for (const [key, value] of object) {
        reach(key);
        reach(value);
      }
    } else if (object instanceof Set) {
      this.sets.push([object, [...object]]);
      for (const item of object) reach(item);
    } else if (!isTreeNode(object)) {
      const fields: Fields = { ...object };
      this.objects.push([object as Fields, fields]);
      for (const name in fields) reach(fields[name]);
    }
  }

  private saveLong(view: ArrayBufferView, earlier: Checkpoint | undefined): void {
    const now = bytesOf(view);
    const old = earlier?.long.get(view);
    this.long.set(view, old !== undefined && Bun.deepEquals(old, now) ? old : now.slice());
  }
}

function restoreFields(object: Fields, fields: Fields): void {
  for (const name in object) if (!(name in fields)) delete object[name];
  for (const name in fields)
    if (!Object.is(object[name], fields[name])) Reflect.set(object, name, fields[name]);
}

/** Restores an array's items, including its holes, which `filter` and `map` skip. */
function restoreItems(array: unknown[], items: readonly unknown[]): void {
  if (array.length !== items.length) array.length = items.length;
  for (let at = 0; at < items.length; at++) {
    if (!(at in items)) delete array[at];
    else if (array[at] !== items[at] || !(at in array)) array[at] = items[at];
  }
}

const bytesOf = (view: ArrayBufferView): Uint8Array =>
  view.constructor === Uint8Array
    ? (view as Uint8Array)
    : new Uint8Array(view.buffer, view.byteOffset, view.byteLength);

/** Recognises the immutable nodes of `store/tree.ts`, which a checkpoint need not copy. */
const isTreeNode = (object: object): boolean =>
  "left" in object && "right" in object && "key" in object && "bytes" in object;
