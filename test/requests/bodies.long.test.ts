/**
 * What a client sends to any port is what is stored, however it is framed, signed and split, and a
 * request that is cut off changes nothing. `SEED=N` draws other requests, and `BINARY=FILE` tries
 * another build.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { COMPILED } from "../node/up-bench.ts";
import { adminExtremes, EXTREMES_SETUP, etcdExtremes } from "./extremes.ts";
import { STREAMS } from "./streams.ts";
import { isWrong, Target } from "./target.ts";

const { SEED = "1", BINARY } = process.env;

for (const hasTls of [false, true])
  describe.skipIf(hasTls && Bun.which("openssl") === null)(
    hasTls ? "one node with TLS (needs openssl)" : "three nodes without TLS",
    () => {
      let target: Target;
      beforeAll(async () => {
        target = await Target.start(BINARY === undefined ? COMPILED : [BINARY], hasTls);
      });
      afterAll(() => target[Symbol.asyncDispose]());

      for (const { port, stream, count } of STREAMS)
        test(`the ${port} port stores exactly what ${count} generated requests sent`, async () => {
          const steps = await target.play(stream, 2 * Number(SEED) + Number(hasTls), count);
          const wrong = steps
            .filter(isWrong)
            .map((step) => `${step.request}: expected ${step.wanted}, got ${step.stored}`);
          expect(wrong).toEqual([]);
        });

      if (!hasTls)
        test("no extreme value in a request to the admin port or the etcd API stops a node", async () => {
          const processes = () => Promise.all(target.ids.map((id) => target.pidOf(id)));
          const before = await processes();
          for (const command of EXTREMES_SETUP)
            expect((await target.run(...command.split(" "))).status).toBe(0);
          for (const request of [...adminExtremes(), ...etcdExtremes()]) {
            const answer = await fetch(target.admin("b") + request.path, request);
            // A trace has no end.
            const isEndless = answer.ok && request.path.startsWith("/requests/trace");
            const text = await (isEndless ? answer.body.cancel() : answer.text());
            expect(answer.status, `${request.path}: ${text}`).not.toBe(500);
          }
          expect(await processes()).toEqual(before);
        }, 180_000);
    },
  );
