/** `log verify --size` on a copy that was down when the head of that size was signed. */
import { expect, test } from "bun:test";
import { type OpenTarget, olderHeadSource } from "../../src/cmd/log/verify-targets.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError, type ErrorCode } from "../../src/engine/base/errors.ts";
import type { LogSource } from "../../src/engine/log/format/verify.ts";

const HEAD = utf8("a proof with the head");
const answering = (answer: Uint8Array | ErrorCode | null): LogSource => ({
  read: async () =>
    typeof answer === "string" ? Promise.reject(new EngineError(answer, "refused")) : answer,
});

test("the head comes from the first other copy that has it, and each is closed again", async () => {
  let closedCount = 0;
  const close = async (): Promise<void> => void closedCount++;
  const others = ([null, "UNAVAILABLE", HEAD] as const).map(
    (answer): OpenTarget =>
      async () => ({ name: "", source: answering(answer), vkey: null, cosigners: [], close }),
  );
  const read = (own: ErrorCode | null, among = others): Promise<Uint8Array | null> =>
    olderHeadSource(answering(own), among).read("proof");
  expect([await read(null), await read("LOG_RANGE"), closedCount]).toEqual([HEAD, HEAD, 6]);
  expect(await read("LOG_RANGE", others.slice(0, 2))).toBeNull();
  await expect(read("STORE_CORRUPT")).rejects.toMatchObject({ code: "STORE_CORRUPT" });
});
