/** Which value of a cluster's setting counts, through edits, commands, lost disks and an upgrade. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  type Ledger,
  newLedger,
  statementFor,
  withCommand,
  withFiles,
  withoutMember,
} from "../../src/engine/operations/settings/ledger.ts";

const NAMES = ["a", "b", "c"];
const DEFAULTS = { k: "default" };

/** Members whose files have one value each for the key `k`, or none. */
class Members {
  ledger: Ledger = newLedger(NAMES);
  readonly files = new Map<string, string | undefined>();
  private readonly disks = new Map<string, number>();

  constructor(...values: (string | undefined)[]) {
    for (const [at, value] of values.entries()) this.start(NAMES[at]!, value);
  }

  start(name: string, value = this.files.get(name)): this {
    const k = value || undefined;
    this.files.set(name, k);
    const identity = `${name}${this.disks.get(name) ?? 0}`;
    this.ledger = withFiles(this.ledger, { name, identity, values: k ? { k } : {} }, DEFAULTS);
    return this;
  }

  replace(name: string, value = ""): this {
    this.disks.set(name, (this.disks.get(name) ?? 0) + 1);
    return this.start(name, value);
  }

  command(k: string | null): this {
    this.ledger = withCommand(this.ledger, { k });
    return this;
  }

  valueAt(name: string): string {
    return statementFor(this.ledger, "k", name)?.value ?? DEFAULTS.k;
  }

  get values(): string {
    return NAMES.map((name) => this.valueAt(name)).join();
  }
}
const all = (value: string): string => NAMES.map(() => value).join();

describe("the value that was stated last counts", () => {
  test("an edit of one node's files counts for all, and a start with unchanged files states nothing", () => {
    const members = new Members("x", "x", "x").start("b", "y");
    expect(members.start("a").start("c").values).toBe(all("y"));
    expect(members.command("z").start("a").start("b").values).toBe(all("z"));
    expect(members.command(null).values).toBe(all("y"));
  });

  test("the last node of a rolling change does not undo a later command", () => {
    const members = new Members("x", "x", "x").start("a", "y").command("z");
    expect(members.start("b", "y").start("c", "y").values).toBe(all("z"));
  });

  test("a new value in the files deletes a command for good", () => {
    const members = new Members("", "", "").command("z").start("a", "y");
    expect(members.values).toBe(all("y"));
    expect(members.start("a", "").values).toBe(all("default"));
  });

  test("a value from files ends once no member names it", () => {
    const members = new Members("x", "x", "x").start("a", "").start("b", "");
    expect(members.values).toBe(all("x"));
    expect(members.start("c", "").values).toBe(all("default"));
  });

  test("a new disk only fills gaps, and withdraws nothing", () => {
    expect(new Members("x", "x", "x").replace("a", "y").values).toBe(all("x"));
    expect(new Members("", "", "").command("z").replace("a", "y").values).toBe(all("z"));
    expect(new Members("", "", "").replace("a", "y").values).toBe(all("y"));
    expect(new Members("", "", "").start("a", "y").replace("a").values).toBe(all("y"));
  });

  test("a removed member's value stays until somebody resets it", () => {
    const members = new Members("", "", "").start("c", "y");
    members.ledger = withoutMember(members.ledger, "c", DEFAULTS);
    expect(members.valueAt("a")).toBe("y");
    expect(members.command(null).valueAt("a")).toBe("default");
  });
});

describe("founders whose files disagree", () => {
  const value = fc.constantFrom("", "default", "x", "y");

  test("keep their values, in whatever order they report", async () => {
    const order = fc.shuffledSubarray(NAMES, { minLength: NAMES.length });
    await fc.assert(
      fc.property(fc.tuple(value, value, value), order, (values, names) => {
        const members = new Members();
        for (const name of [...names, ...names]) {
          members.start(name, values[NAMES.indexOf(name)]);
          for (const [each, own] of members.files)
            expect(members.valueAt(each)).toBe(own ?? "default");
        }
        const agree = new Set(values.map((each) => each || "default")).size === 1;
        expect(members.ledger.settings["k"]?.state === "differs").toBe(!agree);
      }),
    );
  });

  test("all take the next statement, also of a value that one of them has", () => {
    expect(new Members("x", "y", "").command("z").values).toBe(all("z"));
    expect(new Members("x", "y", "").start("c", "x").values).toBe(all("x"));
    expect(new Members("x", "y", "").start("c", "y").values).toBe(all("y"));
    expect(new Members("x", "y", "").start("a", "").values).toBe("default,y,default");
    expect(new Members("x", "", "").start("a", "").ledger.settings).toEqual({});
  });

  test("a founder that comes late follows what was stated meanwhile", () => {
    expect(new Members("x", "x").command("z").start("c", "y").values).toBe(all("z"));
    expect(new Members("x", "x").start("a", "z").start("c", "x").values).toBe(all("z"));
  });
});

test("in any history all members have one value, which only a statement or a withdrawal changes", async () => {
  const step = fc.record({
    kind: fc.constantFrom("edit", "restart", "replace", "set", "reset"),
    name: fc.constantFrom(...NAMES),
    value: fc.constantFrom("", "x", "y", "z"),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: "max" }), (steps) => {
      const members = new Members("", "", "");
      for (const { kind, name, value } of steps) {
        const before = members.valueAt(name);
        const isNew = value !== "" && ![...members.files.values()].includes(value);
        if (kind === "edit") members.start(name, value);
        if (kind === "restart") members.start(name);
        if (kind === "replace") members.replace(name, value);
        if (kind === "set") members.command(value || "w");
        if (kind === "reset") members.command(null);
        const after = members.valueAt(name);
        expect(members.values).toBe(all(after));
        if (kind === "restart" || (kind === "replace" && before !== "default"))
          expect(after).toBe(before);
        if (kind === "set" || (kind === "edit" && isNew)) expect(after).toBe(value || "w");
        const statements = members.ledger.settings["k"]?.statements ?? [];
        expect(statements.slice(0, -1).every((each) => each.members.length > 0)).toBe(true);
        for (const [each, own] of members.files)
          expect(statements.find((one) => one.members.includes(each))?.value).toBe(own);
      }
    }),
  );
});
