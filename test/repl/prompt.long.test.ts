/** The prompt of the compiled binary on a pseudo-terminal: job control, history, pasting and long lines. */
import { expect, test } from "bun:test";
import { BINARY } from "../cli/run-cairn.ts";
import { openScreen } from "./screen.ts";

const REPL = ["repl", "paxos-three"];
const [CTRL_G, CTRL_R, CTRL_Z, UP] = ["\x07", "\x12", "\x1a", "\x1b[A"];

test("after Ctrl-Z and fg, the world and the half-typed line are still there", async () => {
  await using screen = await openScreen(["--norc", "-i"], { program: Bun.which("bash")! });
  await screen.type(`'${BINARY}' ${REPL.join(" ")}\r`, "cairn> ");
  await screen.type("crash b\r", "b: crashed", "cairn> ");
  await screen.type(`sta${CTRL_Z}`, "Stopped");
  await screen.type("fg\r", "cairn> sta");
  expect(await screen.type("tus\r", "up at", "cairn> ")).toContain("b down");
  await screen.type("run 100h show=none\r", "Ctrl-C stops");
  await screen.type(CTRL_Z, "Stopped");
  await screen.type("fg\r", "Ctrl-C stops");
  await screen.type("\x03", "interrupted", "cairn> ");
});

test("the history has the lines of two open prompts, of which one was hung up, and Ctrl-R finds them", async () => {
  await using first = await openScreen(REPL);
  await using second = await openScreen(REPL, { home: first.folder });
  for (const screen of [first, second]) await screen.type("", "cairn> ");
  await first.type("crash b\r", "b: crashed");
  await second.type("crash c; exit\r", "c: crashed");
  expect(await second.exited).toBe(0);
  await first.type("status\r", "up at");
  first.kill("SIGHUP");
  await first.exited;

  await using third = await openScreen(REPL, { home: first.folder });
  await third.type("", "cairn> ");
  await third.type(UP, "cairn> status");
  await third.type(`${CTRL_R}crx`, "failed reverse-i-search");
  await third.type(CTRL_G, "cairn> status");
  await third.type(`${CTRL_R}crash`, "'crash': crash c");
  await third.type(`${CTRL_R}\r`, "b: crashed");
});

test("a pasted answer ends with the paste, and otherwise the prompt says that it skips lines", async () => {
  await using screen = await openScreen(REPL);
  await screen.type("", "cairn> ");
  await screen.type("\x1b[200~status\r----\rcrash a\rhalf a line\x1b[201~", "up at");
  expect(await screen.type("crash b\r", "b: crashed")).not.toMatch(/a: crashed|error/);
  await screen.type("----\rcrash a\r", "skipped until an empty line");
  expect(await screen.type("\rcrash c\r", "c: crashed")).not.toContain("a: crashed");
});

test("a narrow terminal shows the same words as a wide one, and Ctrl-Z without a shell does nothing", async () => {
  const helpAt = async (columns: number): Promise<string> => {
    await using screen = await openScreen(REPL, { columns });
    await screen.type("", "cairn> ");
    await screen.type(CTRL_Z, "cairn> ");
    await screen.type("help run\r", "help run\n");
    return await screen.type("", "cairn> ");
  };
  const [narrow, wide] = [await helpAt(40), await helpAt(400)];
  expect(narrow.split(/\s+/)).toEqual(wide.split(/\s+/));
  expect(narrow.split("\n").filter((line) => line.length > 40 && line.includes(" "))).toEqual([]);
});
