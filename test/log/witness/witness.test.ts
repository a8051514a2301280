import { expect, test } from "bun:test";
import { fromUtf8, toBase64, utf8 } from "../../../src/engine/base/bytes.ts";
import { spawn } from "../../../src/engine/host/task.ts";
import { checkpointBody } from "../../../src/engine/log/format/checkpoint.ts";
import { witnessedAt } from "../../../src/engine/log/format/cosignature.ts";
import { parseVkey, signNote } from "../../../src/engine/log/format/note.ts";
import { addCheckpointBody } from "../../../src/engine/log/format/witness.ts";
import { EVIDENCE_COUNT_MAX, witnessHash } from "../../../src/engine/log/witness/directory.ts";
import { keyOf, seedOf } from "../format/note-vectors.ts";
import { History, LOG, ORIGIN } from "./histories.ts";
import { Machine } from "./machine.ts";

const [honest, forked] = [new History("a", 2), new History("b", 2)];
const NO_PATH = new Uint8Array(0);
const HASH = `${toBase64(seedOf(7))}\n`;
const CASE = witnessHash(ORIGIN).slice(0, 16);

const signed = (body: string, name = ORIGIN, byte = 1): string =>
  signNote(body, { name, type: 1, seed: seedOf(byte) });
const bodyOf = (size: number, origin = ORIGIN): string =>
  checkpointBody({ origin, size, root: seedOf(9) });
const lastLine = (note: string): string => note.slice(note.lastIndexOf("\n\n") + 2);
const failing = (code: string): unknown => expect.objectContaining({ code });

/** A witness that has cosigned the honest history at this size. */
function at(size: number) {
  const machine = new Machine();
  const witness = machine.open();
  const add = (body: Uint8Array | string) =>
    machine.run(witness.add(typeof body === "string" ? utf8(body) : body));
  if (size > 0) expect(add(honest.request(0, size)).status).toBe(200);
  machine.notes.length = 0;
  return { machine, witness, add, cases: () => machine.files.list("evidence") };
}

test("a growing log gets cosignatures with the time, from the empty tree on", () => {
  const { machine, witness, add } = at(0);
  let old = 0;
  for (const size of [0, 0, 1, 2, 2, 7, 8, 300]) {
    machine.timeMs += 1_000;
    const { status, text } = add(honest.request(old, size));
    const note = honest.note(size) + text;
    expect([status, witnessedAt(note, parseVkey(witness.vkey))]).toEqual([
      200,
      machine.timeMs / 1_000,
    ]);
    expect(witness.checkpointOf(witnessHash(ORIGIN))).toBe(note);
    old = size;
  }
});

test("a clock at zero still gives a cosignature a time", () => {
  const { machine, witness, add } = at(0);
  machine.timeMs = 0;
  const note = honest.note(3) + add(honest.request(0, 3)).text;
  expect(witnessedAt(note, parseVkey(witness.vkey))).toBe(1);
});

test("each bad request gets the status of the specification, and changes nothing", () => {
  const { machine, add } = at(5);
  const [state, note] = [machine.read("state"), honest.note(5)];
  const requests: [number, string | Uint8Array][] = [
    [400, ""],
    [400, `old 05\n\n${note}`],
    [400, `old 5\r\n\r\n${note}`],
    [400, `old 5\n${note}`],
    [400, `old 5\nAAAA\n\n${note}`],
    [400, `old 5\n${HASH.repeat(64)}\n${note}`],
    [400, `old 5\n\n${note.slice(0, -1)}`],
    [400, `old 5\n\n${signed(`${ORIGIN}\n5\n`)}`],
    [400, `old 6\n\n${note}`],
    [400, `old ${"9".repeat(400)}\n\n${note}`],
    [400, honest.request(5, 4)],
    [404, `old 0\n\n${signed(bodyOf(9, "other.example"))}`],
    [403, `old 5\n\n${signed(bodyOf(9), ORIGIN, 2)}`],
    [403, `old 5\n\n${bodyOf(9)}\n${lastLine(note)}`],
    [403, `old 5\n\n${note}${lastLine(honest.note(6))}`],
    [409, honest.request(4, 6)],
    [409, honest.request(6, 7)],
    [409, honest.request(0, 3)],
    [422, `old 5\n${HASH}\n${note}`],
    [422, `old 5\n${HASH.repeat(63)}\n${honest.note(6)}`],
    [422, `old 5\n\n${honest.note(6)}`],
    [422, addCheckpointBody(5, honest.path(5, 6), forked.note(6))],
    [422, forked.request(5, 5)],
    [422, forked.request(5, 6)],
  ];
  expect(requests.map(([, body]) => add(body).status)).toEqual(requests.map(([status]) => status));
  expect(machine.read("state")).toBe(state);
});

test("a new log must come without a proof, and its empty tree with the empty root", () => {
  const { add, cases } = at(0);
  expect(add(`old 0\n${HASH}\n${honest.note(3)}`).status).toBe(422);
  expect(add(`old 0\n\n${signed(bodyOf(0))}`).status).toBe(422);
  expect(add(honest.request(2, 3))).toMatchObject({ status: 409, text: "0\n" });
  expect(cases()).toEqual([]);
});

test("asking for the size with `old 0` touches no file and gives no warning", () => {
  const { machine, add } = at(5);
  const { stepCount } = machine;
  for (const note of [honest.note(3), honest.note(5), honest.note(9), forked.note(4)])
    expect(add(`old 0\n\n${note}`)).toEqual({ status: 409, text: "5\n" });
  expect([machine.stepCount, machine.notes]).toEqual([stepCount, []]);
});

test("a repeated checkpoint is stored at most once in a second", () => {
  const { machine, add } = at(5);
  const { stepCount } = machine;
  expect([add(honest.request(5, 5)).status, machine.stepCount]).toEqual([200, stepCount]);
});

test("of two requests at once from the same size, one is cosigned", () => {
  const { machine, witness } = at(2);
  const asked = [honest, forked].map((each, i) => spawn(witness.add(each.request(2, 6 - i))));
  expect(asked.map((each) => machine.finish(each))).toMatchObject([
    { status: 200 },
    { status: 409, text: "6\n" },
  ]);
});

test("logs are kept apart by origin, with any of their keys, also while they are not watched", () => {
  const machine = new Machine();
  const origin = "go.sum database tree";
  const logs = [LOG, { ...keyOf("sum", 1, 3), origin }, { ...keyOf("next", 1, 4), origin }];
  const body = `${bodyOf(9, origin)}an extension\n`;
  const unknown = lastLine(signed(body, "stranger", 5));
  const add = (watched: typeof logs, request: Uint8Array) =>
    machine.run(machine.open(watched).add(request));
  const offer = (old: number, note: string) => addCheckpointBody(old, NO_PATH, note);
  expect(add(logs, offer(0, signed(body, "sum", 3) + unknown)).status).toBe(200);
  expect(machine.read("state")).not.toContain("stranger");
  expect(add([LOG], honest.request(0, 3)).status).toBe(200);
  expect(add([LOG], offer(9, signed(body, "sum", 3))).status).toBe(404);
  expect(add(logs, offer(9, signed(body))).status).toBe(403);
  expect(add(logs, offer(9, signed(body, "next", 4))).status).toBe(200);
});

test.each([
  ["another root of the same size", 5, forked.request(5, 5), "fork"],
  ["the same with another old size", 5, forked.request(0, 5), "fork"],
  ["a proof from another old root", 5, forked.request(5, 9), "fork"],
  ["a proof that leaves the old root out", 4, forked.request(4, 9), "unproven"],
  [
    "a false proof for an honest log",
    5,
    addCheckpointBody(5, forked.path(5, 9), honest.note(9)),
    "unproven",
  ],
])("the evidence is kept, and reported once: %s", (_, size, request, kind) => {
  const { machine, witness, add, cases } = at(size);
  for (const _ of [1, 2]) expect(add(request).status).not.toBe(200);
  const name = `${CASE}-${kind}-${size}`;
  expect(cases()).toEqual([name]);
  const read = (file: string): string => machine.read(`evidence/${name}/${file}`);
  expect(read("cosigned.checkpoint")).toBe(witness.checkpointOf(witnessHash(ORIGIN))!);
  expect(read("request")).toBe(fromUtf8(request));
  expect(read("request")).toEndWith(`\n\n${read("refused.checkpoint")}`);
  expect(machine.notes).toEqual([expect.stringContaining(`see w/evidence/${name}`)]);
  expect(machine.notes[0]).toContain(kind === "fork" ? "has forked" : "may have forked");
});

test("wrong proofs neither fill the disk nor displace a fork or the first cases", () => {
  const { machine, add, cases } = at(3);
  add(forked.request(3, 3));
  add(forked.request(3, 7));
  for (let size = 3; size < 40; size++) {
    for (const ahead of [1, 2]) add(`old ${size}\n\n${honest.note(size + ahead)}`);
    expect(add(honest.request(size, size + 1)).status).toBe(200);
  }
  add(forked.request(40, 41));
  const first = Array.from({ length: EVIDENCE_COUNT_MAX - 1 }, (_, i) => `unproven-${3 + i}`);
  const kept = ["fork-3", "fork-40", ...first, "unproven-39"].map((name) => `${CASE}-${name}`);
  expect(cases()).toEqual(kept.sort());
  expect(machine.read(`evidence/${CASE}-fork-3/refused.checkpoint`)).toBe(forked.note(3));
});

test("on a full disk nothing is cosigned and a fork is still reported, until there is room", () => {
  const { machine, add, cases } = at(5);
  machine.files.leaveFree(0);
  for (const _ of [1, 2]) expect(() => add(honest.request(5, 6))).toThrow(failing("STORE_FULL"));
  expect(add(honest.request(0, 6)).text).toBe("5\n");
  expect(add(forked.request(5, 5)).status).toBe(422);
  expect(machine.notes).toEqual([
    expect.stringContaining("cannot cosign"),
    expect.stringMatching(/has forked.*the evidence is not kept/),
  ]);
  machine.files.leaveFree(null);
  add(forked.request(5, 5));
  expect(machine.read(`evidence/${cases()[0]}/refused.checkpoint`)).toBe(forked.note(5));
  expect(add(honest.request(5, 6)).status).toBe(200);
});

test("a witness does not start with a lost, damaged or foreign state, or without its key", () => {
  const losses: ((machine: Machine) => void)[] = [
    ({ files }) => files.remove("state"),
    ({ files }) => files.flip("state", 100),
    ({ files }) => [files.remove("state"), files.writeNow("state", 0, NO_PATH)],
    (machine) => Object.assign(machine, { key: null }),
    (machine) => Object.assign(machine, { key: seedOf(50) }),
  ];
  for (const lose of losses) {
    const { machine } = at(5);
    lose(machine);
    for (const _ of [1, 2]) expect(() => machine.open()).toThrow(failing("WITNESS_STATE_LOST"));
  }
});

test("a witness keeps its name, and refuses a newer format", () => {
  const machine = new Machine();
  const { vkey } = machine.open([LOG], "north.example");
  expect(machine.open()).toMatchObject({ name: "north.example", vkey });
  expect(() => machine.open([LOG], "south.example")).toThrow(failing("BAD_OPTION"));
  const json = JSON.stringify({ format: 2, vkey, logs: {} });
  machine.files.writeNow("state", 0, utf8(`${json}\n${witnessHash(json)}\n`));
  expect(() => machine.open()).toThrow(failing("STORE_FORMAT"));
});

test("a draft that a crash left behind does not show in the next file", () => {
  const { machine, add } = at(5);
  machine.files.writeNow("state.tmp", 0, utf8("~".repeat(2_000)));
  expect(add(honest.request(5, 6)).status).toBe(200);
  expect(machine.read("state")).not.toContain("~");
});
