/** The decisions of `cairn node install`, on modelled machines, and the files that it reads back. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { parseUnit } from "../../../src/cmd/node/install/service.ts";
import { unitText } from "../../../src/cmd/node/unit.ts";
import {
  checkVariableLines,
  variablesIn,
  withVariables,
} from "../../../src/cmd/node/variables-file.ts";
import {
  changedVariables,
  consoleVariables,
  type FoundNode,
  judgeSecret,
  type ListedPeer,
  ownPeer,
  singleTlsVariables,
} from "../../../src/engine/operations/install/choices.ts";
import {
  type InstallStep,
  installSteps,
  type MachineState,
  type WantedState,
} from "../../../src/engine/operations/install/steps.ts";
import type { FounderReport } from "../../../src/engine/paxos/cluster/founding.ts";

const RUNS = { numRuns: 300 };
const NEW: FoundNode = { dir: "/d", hasUnit: false, variables: {}, member: null, secret: null };
const NAMES = ["a", "b", "c"];

type Release = { readonly binary: number; readonly zone: string; readonly unit: string };

/** A machine with systemd. Its process keeps what it was started with. */
class Machine {
  readonly made = new Set<string>();
  readonly files = new Map<string, string>();
  binary = -1;
  loadedUnit: string | undefined;
  process: Release | null = null;
  isDrained = false;

  steps({ binary, zone, unit }: Release): InstallStep[] {
    const { made, files, process } = this;
    const wanted: WantedState = {
      words: [unit],
      variables: { zone },
      files: new Map([
        ["env", zone],
        ["unit", unit],
      ]),
      unitPath: "unit",
    };
    const state: MachineState = {
      hasUser: made.has("user"),
      directories: made.has("directory") ? [] : ["/d"],
      hasBinary: this.binary === binary,
      files,
      canDrain: true,
      service: {
        isEnabled: made.has("enable"),
        needsReload: this.loadedUnit !== files.get("unit"),
        process: process && {
          words: [process.unit],
          variables: { zone: process.zone },
          hasBinary: process.binary === this.binary,
        },
      },
    };
    return installSteps(state, wanted);
  }

  perform(step: InstallStep, release: Release): void {
    if (step.kind === "drain") this.isDrained = true;
    if (step.kind === "directory") expect(this.made).toContain("user");
    if (step.kind === "binary") this.binary = release.binary;
    if (step.kind === "write")
      this.files.set(step.path, step.path === "env" ? release.zone : release.unit);
    if (step.kind === "daemon-reload") this.loadedUnit = this.files.get("unit");
    if (step.kind === "restart") {
      expect(this.isDrained).toBe(this.process !== null);
      this.process = { binary: this.binary, zone: this.files.get("env")!, unit: this.loadedUnit! };
    }
    this.made.add(step.kind);
  }

  install(release: Release, stepsMax = Number.POSITIVE_INFINITY): void {
    this.isDrained = false;
    for (const step of this.steps(release).slice(0, stepsMax)) this.perform(step, release);
  }
}

test("an install finishes whatever earlier ones left undone, and the next changes nothing", async () => {
  const word = fc.constantFrom("x", "y");
  const release = fc.record({ binary: fc.nat(1), zone: word, unit: word });
  await fc.assert(
    fc.property(fc.array(fc.tuple(release, fc.nat(9))), release, (interrupted, last) => {
      const machine = new Machine();
      for (const [each, stepsMax] of interrupted) machine.install(each, stepsMax);
      machine.install(last);
      expect(machine.process).toEqual({ ...last });
      expect(machine.made).toContain("enable");
      expect(machine.steps(last)).toEqual([]);
    }),
    RUNS,
  );
});

test("the same line on every machine, in any order and at once, makes one secret", async () => {
  const run = fc.record({ name: fc.constantFrom(...NAMES), answering: fc.subarray(NAMES) });
  await fc.assert(
    fc.property(fc.array(run), (runs) => {
      const secrets = new Map<string, string>();
      for (const [at, { name, answering }] of [...runs, { name: "a", answering: [] }].entries()) {
        const stored = secrets.get(name) ?? null;
        const secret = stored ?? `made in run ${at}`;
        const replyOf = (other: string): FounderReport =>
          !secrets.has(other) || !(answering as string[]).includes(other)
            ? { kind: "absent", detail: "" }
            : secrets.get(other) === secret
              ? { kind: "empty", name: other, birth: "", terms: "", proposal: null }
              : { kind: "refused", detail: "" };
        const round = new Map(
          NAMES.filter((each) => each !== name).map((each) => [each, replyOf(each)]),
        );
        const facts = {
          secret,
          source: stored ? "stored" : "made",
          round,
          isFirst: name === "a",
        } as const;
        // An operator who is asked pastes the secret of any machine that has one.
        const taken =
          judgeSecret({ ...NEW, secret: stored }, facts) === "use"
            ? secret
            : [...secrets.values()][0];
        if (taken !== undefined) secrets.set(name, taken);
      }
      expect(new Set(secrets.values()).size).toBe(1);
    }),
    RUNS,
  );
});

test("a member's directory is not brought into another cluster", () => {
  const found = { ...NEW, member: { name: "a", cluster: "old" }, secret: "own" };
  const judge = (secret: string, reply: FounderReport, hasUnit = false): string =>
    judgeSecret(
      { ...found, hasUnit },
      { secret, source: "given", round: new Map([["b", reply]]), isFirst: true },
    );
  const empty = { kind: "empty", name: "b", birth: "", terms: "", proposal: null } as const;
  const refused = { kind: "refused", detail: "has another secret" } as const;
  expect(() => judge("new", empty)).toThrow("another secret than the given one");
  expect(() => judge("own", { kind: "member", name: "b", cluster: "new" })).toThrow(
    "another cluster than b",
  );
  expect(() => judge("own", refused)).toThrow("may belong to another cluster");
  expect(judge("own", refused, true)).toBe("use");
  expect(judge("own", empty)).toBe("use");
  expect(judge("rotated", { kind: "member", name: "b", cluster: "old" })).toBe("use");
});

test("only a new single node gets TLS from the install, and only if the operator has not chosen", () => {
  const single = { CAIRN_SINGLE: "1" };
  expect(singleTlsVariables(NEW, single)).toEqual({ CAIRN_TLS: "auto" });
  for (const chosen of [
    { CAIRN_PEERS: "a,b" },
    { ...single, CAIRN_TLS: "off" },
    { ...single, CAIRN_TLS_CERT: "/tls.crt" },
  ])
    expect(singleTlsVariables(NEW, chosen)).toEqual({});
  for (const before of [
    { hasUnit: true },
    { member: { name: "a", cluster: "" } },
    { variables: { CAIRN_NAME: "a" } },
  ])
    expect(singleTlsVariables({ ...NEW, ...before }, single)).toEqual({});
});

test("only a new node gets the console, and only if the operator has not chosen", () => {
  expect(consoleVariables(NEW, [])).toEqual({ CAIRN_CONSOLE: "1" });
  expect(consoleVariables(NEW, ["CAIRN_CONSOLE"])).toEqual({});
  for (const before of [
    { hasUnit: true },
    { member: { name: "a", cluster: "" } },
    { variables: { CAIRN_NAME: "a" } },
  ])
    expect(consoleVariables({ ...NEW, ...before }, [])).toEqual({});
});

test("a given setting replaces the stored ones that it excludes", () => {
  const after = (stored: Record<string, string>, given: Record<string, string>) =>
    changedVariables({ ...NEW, hasUnit: true, variables: stored }, given, "a");
  const own = { CAIRN_TLS_CERT: "/c", CAIRN_TLS_KEY: "/k" };
  expect(after({ CAIRN_TLS: "auto" }, own)).toEqual({ ...own, CAIRN_TLS: "", CAIRN_NAME: "a" });
  expect(after(own, { CAIRN_TLS: "auto" })).toMatchObject({
    CAIRN_TLS_CERT: "",
    CAIRN_TLS_KEY: "",
  });
  expect(after({ CAIRN_TLS: "auto" }, {})).toEqual({ CAIRN_NAME: "a" });
  expect(after({ CAIRN_SINGLE: "1" }, { CAIRN_PEERS: "a,b" })).toMatchObject({ CAIRN_SINGLE: "0" });
});

test("a machine finds itself by its name, or else by an address that only one peer has", () => {
  const peers = (...matches: ListedPeer["match"][]): ListedPeer[] =>
    matches.map((match, at) => ({ name: NAMES[at]!, host: `10.0.0.${at}`, match }));
  expect(ownPeer(peers("address", "name", null), undefined).name).toBe("b");
  expect(ownPeer(peers(null, null, "address"), undefined).name).toBe("c");
  expect(ownPeer(peers("name", null), "10.0.0.1").name).toBe("b");
  expect(() => ownPeer(peers("address", "address"), undefined)).toThrow("give --name");
});

test("a unit is read back as it was written, and an edit is noticed", () => {
  const dir = '/srv/a "b" 100%';
  const parts = {
    words: ["/opt/my cairn", "node", "run", "--dir", dir, "--zone="],
    dir,
    user: "keeper",
    envFile: "/etc/a b",
  };
  const text = unitText({ ...parts, disks: ["/mnt/one"], ports: [7_101, 443] });
  expect(text).toContain("\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n");
  expect(unitText({ ...parts, disks: [], ports: [0, 1_024] })).not.toContain("Capabilities");
  expect(parseUnit(text)).toEqual({ ...parts, isEdited: false });
  expect(parseUnit(text.replace("--zone=", "--zone r1")).isEdited).toBe(true);
  expect(parseUnit(text.replace("RestartSec=2", "RestartSec=9")).isEdited).toBe(true);
  expect(() => parseUnit("[Service]\nExecStart=/bin/true\n")).toThrow("does not come from");
});

test.each([
  ["export CAIRN_DIR=/big", "does not know `export`"],
  ["CAIRN_DIR /big", "expected NAME=VALUE"],
  ["CAIRN_DIR: /big", "expected NAME=VALUE"],
  ["CAIRN_DIR=/big # the new disk", "a part of CAIRN_DIR"],
  ['CAIRN_DIR="/big" # the new disk', "a part of CAIRN_DIR"],
  ['CAIRN_PEERS="alpha,', "must end on its line"],
  ["CAIRN_PEERS=alpha,\\", "must end on its line"],
  ["CAIRN_DIR\u00a0=/big", "no-break"],
  ["CAIRN_DIR=/big\u00a0", "no-break"],
  ["cairn_dir=/big", "write it as CAIRN_DIR"],
])("the line %p of an environment file is refused, and not passed over", (line, why) => {
  const text = `# ours\r\n\rno_proxy='1 #\u00a02'\n${line}\r\n`;
  const check = () => checkVariableLines("env", Buffer.from(text));
  expect(check).toThrow("env, line 4: ");
  expect(check).toThrow(why);
});

test.each([
  ["utf8", "UTF-8"],
  ["utf16le", "UTF-16LE"],
] as const)("an environment file in %s with a byte order mark is refused", (encoding, name) => {
  const bytes = Buffer.from("\ufeffCAIRN_DIR=/big\r\n", encoding);
  expect(() => checkVariableLines("env", bytes)).toThrow(`env is ${name} with a byte order mark`);
});

test("the lines of an environment file end as they do for systemd", () => {
  expect(variablesIn("# ours\rA=1\r\nB=2\nC=3\r")).toEqual({ A: "1", B: "2", C: "3" });
});

test("an environment file keeps the lines that do not change", () => {
  const text = withVariables('# ours\nA=1#x\nB="2"\nC=3', { A: "1#x", B: "", C: "a b", D: "$4" });
  expect(text).toBe("# ours\nA=1#x\nC='a b'\nD='$4'\n");
  expect(variablesIn(text)).toEqual({ A: "1#x", C: "a b", D: "$4" });
  expect(() => withVariables("", { A: "1\nB=2" })).toThrow("control character");
});
