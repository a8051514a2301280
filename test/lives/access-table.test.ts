import { expect, test } from "bun:test";
import { AccessTable, ANYONE, type Cell } from "./access-table.ts";

const read = (principal: string, place: string, name = principal): Cell => ({
  credential: { name, principal, secret: null, word: "" },
  action: "read",
  place,
  content: "c1",
});

test("a new cell may be allowed only where a line has given its holder that right", () => {
  const table = new AccessTable(() => new Set());
  table.grant({ holder: "staff", prefix: "docs/open/", rights: "r" });
  table.link("alice", "staff");
  expect(table.mayBeAllowed(read("alice", "docs/open/x"))).toBe(true);
  expect(table.mayBeAllowed(read("alice", "docs/closed/x"))).toBe(false);
  expect(table.mayBeAllowed(read("bob", "docs/open/x"))).toBe(false);
  expect(table.mayBeAllowed({ ...read("alice", "docs/open/"), action: "write" })).toBe(false);
});

test("a cell that was refused stays so until a line names it", () => {
  const table = new AccessTable(() => new Set());
  const cell = read("alice", "docs/open/x");
  table.grant({ holder: "alice" });
  table.record(cell, false);
  table.open({ holder: "bob" });
  table.open({ prefix: "site/" });
  expect(table.mayBeAllowed(cell)).toBe(false);
  table.open({ holder: "alice" });
  expect(table.mayBeAllowed(cell)).toBe(true);
  table.close({ holder: "alice" });
  expect(table.mayBeAllowed(cell)).toBe(false);
});

test("no line opens anything to a secret that has ended", () => {
  const table = new AccessTable(() => new Set(["former"]));
  const cell = read("alice", "docs/open/x", "former");
  table.record(cell, false);
  table.grant({ holder: "alice" });
  expect(table.mayBeAllowed(cell)).toBe(false);
});

test("a bucket's public ACL does not cover a private object, and a policy does", () => {
  const table = new AccessTable(() => new Set());
  table.grant({ holder: ANYONE, prefix: "docs/" }, true);
  table.acls.set("docs/closed/x c1", false);
  expect(table.mayBeAllowed(read(ANYONE, "docs/open/x"))).toBe(true);
  expect(table.mayBeAllowed(read(ANYONE, "docs/closed/x"))).toBe(false);
  table.grant({ holder: ANYONE, prefix: "docs/closed/" });
  expect(table.mayBeAllowed(read(ANYONE, "docs/closed/x"))).toBe(true);
});
