/** Notes in memory, which outlast the schedules that a test makes on them. */
import type { CursorStore } from "../../src/engine/host/saved-cursor.ts";
import { Future } from "../../src/engine/host/task.ts";

export function memoryNotes(): CursorStore {
  const rows = new Map<string, Uint8Array>();
  return {
    get: (key) => rows.get(key.toHex()),
    commit(batch) {
      for (const each of batch) if (each.op === "put") rows.set(each.key.toHex(), each.value);
      return new Future<boolean>().resolve(true);
    },
  };
}
