/** The stages of a volume's restore, when requests come late or twice. */
import { expect, test } from "bun:test";
import { endStage } from "../../src/engine/volume/layers/restore-stages.ts";
import { readBytes, writeBytes } from "../../src/engine/volume/layers/transfer.ts";
import { BLOCK_BYTES } from "../../src/engine/wire/volume-messages.ts";
import { served } from "./served-volume.ts";

test("a repeated end of a stage undoes nothing, and a late write of that stage is refused", () => {
  const { on } = served();
  const write = (number: number, byte: number) =>
    on("", (options) =>
      writeBytes(options, 0, new Uint8Array(BLOCK_BYTES).fill(byte), { restore: null, number }),
    );
  const end = (stage: number, name: string) =>
    on(name, (options) =>
      endStage(options, { stage, takenMs: 1, isScheduled: false, nextBase: name }),
    );
  const byteOf = (name: string) => on(name, (options) => readBytes(options, 0, BLOCK_BYTES))[0];
  write(0, 0xaa);
  end(0, "first");
  write(1, 0xbb);
  end(0, "first");
  expect(() => write(0, 0xaa)).toThrow("has gone on");
  end(1, "second");
  expect(() => end(0, "first")).toThrow("has gone on");
  expect([byteOf("first"), byteOf("second")]).toEqual([0xaa, 0xbb]);
});
