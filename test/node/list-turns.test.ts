/** Lists wait for each other, nothing else waits for them, and what a list waited is taken from its caller's patience. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { listsInTurn } from "../../src/engine/node/replica/list-turns.ts";
import type { Answer, Request } from "../../src/engine/wire/messages.ts";

const scan = (local: boolean): Request => ({
  kind: "kv.scan",
  prefix: utf8(""),
  after: null,
  limit: 1,
  local,
  minVersion: 0,
});

test("two lists run at a time, other requests pass them, and waiting counts against the timeout", async () => {
  const asked: { readonly kind: string; readonly patienceMs: number | undefined; end(): void }[] =
    [];
  const ask = listsInTurn(
    (body, patienceMs) =>
      new Promise<Answer>((resolve) =>
        asked.push({
          kind: body.kind,
          patienceMs,
          end: () => resolve({ kind: "kv.rows" } as Answer),
        }),
      ),
  );
  const lists = [scan(false), scan(false), scan(false)].map((body) => ask(body, 1_000));
  expect(asked.length).toBe(2);
  void ask(scan(true), 1_000);
  void ask({ kind: "kv.read", key: utf8("k"), local: false, minVersion: 0 }, 1_000);
  expect(asked.map(({ kind }) => kind)).toEqual(["kv.scan", "kv.scan", "kv.scan", "kv.read"]);
  await Bun.sleep(50);
  asked[0]?.end();
  await lists[0];
  await new Promise(setImmediate);
  expect(asked.length).toBe(5);
  expect(asked[4]?.patienceMs).toBeLessThanOrEqual(951);
});
