/** Removing a member over the admin port: two decisions, of which the first may have been all that an earlier try came to. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import type { HttpRequest } from "../../src/engine/gateway/http-types.ts";
import { answerOperate, type Operator } from "../../src/engine/gateway/operate.ts";
import { type Answer, type Request, refused } from "../../src/engine/wire/messages.ts";

const done: Answer = { kind: "cluster.is", version: 7, members: [] };

/** What the replica is asked when c is to be removed, and what comes of it. */
async function removal(change: Answer, isKnown: boolean | EngineError): Promise<{ readonly asked: string[]; readonly end: number | string }> {
  const asked: string[] = [];
  const ask = async (body: Request): Promise<Answer> => {
    if (body.kind !== "cluster.read") asked.push(body.kind);
    return body.kind === "cluster.change" ? change : done;
  };
  const checkRemoved = async (): Promise<boolean> => {
    if (typeof isKnown === "boolean") return isKnown;
    throw isKnown;
  };
  const request = { method: "POST", target: "/members/remove", body: async () => utf8('{"id":"c"}') } as unknown as HttpRequest;
  try {
    const { status } = await answerOperate(request, () => ({ ask, checkRemoved }) as unknown as Operator);
    return { asked, end: status };
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return { asked, end: error.code };
  }
}

const both = ["cluster.change", "cluster.forget"];
const gone = refused("UNKNOWN_NODE", "c is no member");

test("it leaves the map, then the configs; what was cut off between the two is finished", async () => {
  expect(await removal(done, true)).toEqual({ asked: both, end: 200 });
  expect(await removal(gone, true)).toEqual({ asked: both, end: 200 });
});

test("who is known to nobody, who is needed, and who the others could not decide without stays as it is", async () => {
  expect(await removal(gone, false)).toEqual({ asked: ["cluster.change"], end: "UNKNOWN_NODE" });
  expect(await removal(refused("PAXOS_NO_QUORUM", "b is away"), true)).toEqual({ asked: ["cluster.change"], end: "PAXOS_NO_QUORUM" });
  expect(await removal(done, new EngineError("MERGE_PRIMARY_STAYS", "c signs"))).toEqual({ asked: [], end: "MERGE_PRIMARY_STAYS" });
});
