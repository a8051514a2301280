/**
 * A program that compacts a store in the given folder, and takes most of the free space once the copy has
 * begun. It prints how the compaction ended, and the least free space that it saw.
 */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { diskFreeBytes } from "../../src/engine/store/os/file-system.ts";

const MIB = 1_024 * 1_024;
const dir = process.argv[2]!;
const disk = await openDisk(dir);
for (let row = 0; row < 400; row++) {
  const batch = [{ op: "put", key: utf8(`kv/${row}`), value: new Uint8Array(100_000) }] as const;
  await disk.write({ db: "replicated", batch, wroteAt: row + 1 });
}

let code: string | null = null;
void disk.compact().then(
  () => (code = "done"),
  (error) => (code = error.code),
);
while (!existsSync(join(dir, "store/compacting"))) await new Promise(setImmediate);
writeFileSync(join(dir, "upload"), new Uint8Array(diskFreeBytes(dir) - 20 * MIB));
let leastFreeBytes = diskFreeBytes(dir);
for (; code === null; await new Promise(setImmediate))
  leastFreeBytes = Math.min(leastFreeBytes, diskFreeBytes(dir));
await disk.close();
console.log(JSON.stringify({ code, leastFreeMib: leastFreeBytes / MIB }));
