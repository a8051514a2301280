/** A newcomer's first minutes with the compiled binary, away from any checkout. */
import { expect, test } from "bun:test";
import { allTours } from "../../src/repl/tours.ts";
import { cairn } from "../cli/run-cairn.ts";
import { openScreen } from "./screen.ts";

test("off a terminal, `cairn tour` lists the tours", async () => {
  const listed = (await cairn(["tour", "--json"])).stdout.trimEnd().split("\n");
  expect(listed.map((line) => JSON.parse(line).name)).toEqual(allTours().map(({ name }) => name));
  expect(listed.length).toBeGreaterThanOrEqual(8);
  const { status, stderr } = await cairn(["tour", "paxos"]);
  expect([status, stderr]).toEqual([3, expect.stringContaining("`cairn tour paxos-write`")]);
}, 60_000);

test.each(allTours().slice(0, 1))(
  "off a terminal, `cairn tour $name` plays to its end",
  async ({ name, text }) => {
    expect(await cairn(["tour", name])).toEqual({ stdout: text, stderr: "", status: 0 });
  },
  60_000,
);

test("on a terminal: a tour, completion, Ctrl-C during `run 100h`, undo, redo, save and load", async () => {
  await using screen = await openScreen(["tour", "leader-dies"]);
  expect(await screen.type("", "world sync nodes=3", "tour> ")).not.toContain("leader a");
  await screen.type("\r", "a b c up at 1, leader a", "[2/", "tour> ");
  await screen.type("cra\t", "crash ");
  await screen.type("c\r", "c: crashed", "Enter takes back your changes", "tour> ");
  await screen.type("\r", "Back to where the tour left off", "break: a → b", "tour> ");
  await screen.type("\r".repeat(20), "kv get motd: hello", "End of the tour.", "cairn> ");

  await screen.type("run 100h show=none\r", "Ctrl-C stops");
  await screen.type("\x03", "interrupted", "cairn> ");
  await screen.type("kv get motd\r", "kv get motd: goodbye");
  await screen.type("undo 2\r", "took back run");
  await screen.type("kv put motd 'one more'\r", "kv put motd: version");
  await screen.type("undo\r", "took back kv put");
  await screen.type("redo\r", "redid kv put");
  await screen.type("save story.txt\r", "saved", "cairn> ");
  await screen.type("world off\r", "no world");
  await screen.type("load sto\t", "story.txt");
  await screen.type("\r", "loaded story.txt");
  await screen.type("kv get motd\r", "kv get motd: one more", "cairn> ");
  await screen.type("\x04");
  expect(await screen.exited).toBe(0);
  expect(
    (await cairn(["debug", "sim", "run", "story.txt"], { folder: screen.folder })).status,
  ).toBe(0);
}, 120_000);

test("a bare `cairn repl` offers the fixtures, and the chosen one suggests commands", async () => {
  await using screen = await openScreen(["repl"]);
  await screen.type(
    "",
    "cairn tour",
    "paxos-three",
    "merge-three",
    "volume-three",
    "table-four",
    "cairn> ",
  );
  await screen.type("table-f\t", "table-four");
  await screen.type(
    "\r",
    "leader a",
    "Try, in this order:",
    "s3 put 2500 docs/x --node b",
    "cairn> ",
  );
  await screen.type("s3 put 2500 docs/x --node b\r", "put x at b: 200");
  await screen.type("exit\r");
  expect(await screen.exited).toBe(0);
}, 60_000);
