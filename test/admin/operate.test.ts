/** Changing members over the admin port: two decisions, of which the first may have been all that an earlier try came to. */
import { expect, test } from "bun:test";
import { type ReplicaOperator, replicaHandlers } from "../../src/engine/admin/operate.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { publicKeysOf, publicKeyTexts } from "../../src/engine/wire/identity.ts";
import { type Answer, refused, type WireRequest } from "../../src/engine/wire/messages.ts";
import { send } from "./in-process.ts";

const done: Answer = { kind: "cluster.is", version: 7, members: [] };

/** What the replica is asked when c is to be removed, and what comes of it. */
async function removal(
  change: Answer,
  isKnown: boolean | EngineError,
): Promise<{ readonly asked: string[]; readonly end: number | string }> {
  const asked: string[] = [];
  const ask = async (body: WireRequest): Promise<Answer> => {
    if (body.kind !== "cluster.read") asked.push(body.kind);
    return body.kind === "cluster.change" ? change : done;
  };
  const checkRemoved = async (): Promise<boolean> => {
    if (typeof isKnown === "boolean") return isKnown;
    throw isKnown;
  };
  return { asked, end: await endOf("/members/remove", { id: "c" }, { ask, checkRemoved }) };
}

async function endOf(
  target: string,
  body: object,
  operator: Partial<ReplicaOperator>,
): Promise<number | string> {
  const handlers = replicaHandlers(() => operator as ReplicaOperator);
  const { status, said } = await send(`POST ${target}`, { body, handlers });
  return (said["error"]?.["code"] as string | undefined) ?? status;
}

const both = ["cluster.change", "cluster.forget"];
const gone = refused("UNKNOWN_NODE", "c is no member");

test("a member leaves the map and then the configs, and an interrupted removal is finished", async () => {
  expect(await removal(done, true)).toEqual({ asked: both, end: 200 });
  expect(await removal(gone, true)).toEqual({ asked: both, end: 200 });
});

test("an unknown member, a needed one, and one that the majority depends on are not removed", async () => {
  expect(await removal(gone, false)).toEqual({ asked: ["cluster.change"], end: "UNKNOWN_NODE" });
  expect(await removal(refused("PAXOS_NO_QUORUM", "b is away"), true)).toEqual({
    asked: ["cluster.change"],
    end: "PAXOS_NO_QUORUM",
  });
  expect(await removal(done, new EngineError("MERGE_PRIMARY_STAYS", "c signs"))).toEqual({
    asked: [],
    end: "MERGE_PRIMARY_STAYS",
  });
});

test("a disk and its keys are one decision, and a replacement names the disk that it replaces", async () => {
  const keys = publicKeyTexts(publicKeysOf(new Uint8Array(32)));
  const changed = async (fields: object): Promise<unknown[]> => {
    const asked: string[] = [];
    const ask = async (body: WireRequest): Promise<Answer> => {
      asked.push(
        body.kind === "cluster.renew" ? `renew from ${body.was?.toHex() ?? "none"}` : body.kind,
      );
      return done;
    };
    return [
      await endOf("/members/change", { id: "d", birth: "11".repeat(8), ...fields }, { ask }),
      ...asked,
    ];
  };
  const was = "22".repeat(8);
  for (const lacking of [
    { what: "add" },
    { what: "replace", was },
    { what: "replace", ...keys },
    { what: "replace", was: "22", ...keys },
  ])
    expect(await changed(lacking)).toEqual(["USAGE"]);
  expect(await changed({ what: "add", ...keys })).toEqual([200, "renew from none"]);
  expect(await changed({ what: "replace", was, ...keys })).toEqual([200, `renew from ${was}`]);
});
