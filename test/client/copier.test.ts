/** The copier between two directories: what it compares, and when it may delete. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, symlinkSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { EngineError } from "../../src/engine/base/errors.ts";
import { Copier, type CopyPlan } from "../../src/engine/client/copier/copier.ts";
import { DirectorySide } from "../../src/engine/client/copier/directory.ts";
import { nameFilterOf } from "../../src/engine/client/copier/filter.ts";
import { SourceDisks } from "../../src/engine/client/copier/source-disks.ts";
import { type Tree, treeOf, writeTree } from "../s3/trees.ts";

const folder = mkdtempSync(join(tmpdir(), "copier-"));
afterAll(() => rmSync(folder, { recursive: true }));

/** `-x` excludes, and `+x` includes. */
const filterOf = (...rules: string[]) =>
  nameFilterOf(rules.map((rule) => ({ includes: rule[0] === "+", pattern: rule.slice(1) })));

function benchOf(sources: Tree, targets: Tree, followsLinks = false) {
  const root = mkdtempSync(join(folder, "case-"));
  const [from, to] = [writeTree(join(root, "from"), sources), writeTree(join(root, "to"), targets)];
  const { signal } = new AbortController();
  const source = new DirectorySide(from, { signal, followsLinks });
  const target = new DirectorySide(to, { signal, removesDrafts: true });
  /** The machine's tables. `mounts` has the root of each mount by its point. */
  const machine = { mounts: { "/": "/" } as Record<string, string>, fstab: "" };
  const read = (path: string): string =>
    path === "/etc/fstab"
      ? machine.fstab
      : Object.entries(machine.mounts)
          .map(
            ([point, top]) =>
              `1 1 8:1 ${top} ${point.replaceAll(" ", "\\040")} rw - ext4 /dev/a rw\n`,
          )
          .join("");
  const sync = async (plan: Partial<CopyPlan> = {}) => {
    const copier = new Copier({
      disks: new SourceDisks(from, join(root, "state"), read),
      ...{ source, target, signal, filter: filterOf(), keeps: "same-content", deletesExtra: true },
      ...{ moves: false, isDryRun: false, report: async () => {}, ...plan },
    });
    await copier.copyTree();
    return copier.tally;
  };
  return { root, from, to, source, target, sync, machine };
}

test.each([
  [["-*.txt"], "a/b.txt", false],
  [["-b.txt"], "a/b.txt", true],
  [["-node_modules"], "a/node_modules/m", false],
  [["-node_modules/"], "node_modules/m", false],
  [["-node_modules"], "node_modules-old/m", true],
  [["-./logs/*"], "logs/m", false],
  [["-/logs"], "a/logs/m", true],
  [["-/logs/**"], "logs/a/m", false],
  [["-*.{py,js}"], "a/k.py", false],
  [["-*.{py,js}"], "a/k.ts", true],
  [["-*", "+*.txt"], "a.txt", true],
  [["+*.txt", "-*"], "a.txt", false],
  [["-*", "+latest"], "latest", true],
  [["-*", "+latest"], "latest/app", false],
  [["-*", "+latest"], "builds/latest/app", false],
  [["-*", "+./latest/"], "latest/a/app", true],
  [["-*", "+latest/"], "builds/latest/app", false],
  [["-*", "+*/", "+*.jpg"], "a/b.txt", false],
  [["-a"], "a/b", false],
  [["-?"], "🪨", false],
  [["-[!a-c]"], "d", false],
  [["-[]a]"], "]", false],
  [["-[z-a]"], "m", true],
  [["-[!]"], "[!]", false],
  [["-a.(b"], "a.(b", false],
  [["-*"], "a\nb", false],
])("the rules %j decide on %j", (rules, name, isAccepted) => {
  expect(filterOf(...rules).accepts(name)).toBe(isAccepted);
});

test("a change of equal size and time is copied, and nothing else", async () => {
  const files = { "a/b": "new", "a-b": "same", a0: "same", "🪨": "same", "\uff5e": "same" };
  const { from, to, sync } = benchOf(files, { ...files, "a/b": "old", extra: "" });
  for (const dir of [from, to]) utimesSync(join(dir, "a/b"), 1, 1);
  expect(await sync({ isDryRun: true })).toMatchObject({ copied: 1, unchanged: 4, deleted: 1 });
  expect(treeOf(to)).toMatchObject({ "a/b": "old", extra: "" });
  expect(await sync()).toMatchObject({ copied: 1, unchanged: 4, deleted: 1 });
  expect(treeOf(to)).toEqual(files);
});

test("a source without files deletes nothing, unless that is allowed", async () => {
  const { to, sync } = benchOf({ "not-mounted.note": "" }, { "2026/photo": "1" });
  const filter = filterOf("-*.note");
  for (const isDryRun of [true, false])
    await expect(sync({ filter, isDryRun })).rejects.toMatchObject({ code: "EMPTY_SOURCE" });
  expect(treeOf(to)).toEqual({ "2026/photo": "1" });
  expect(await sync({ filter, allowsEmptySource: true })).toMatchObject({ deleted: 1 });
  expect(await sync({ filter })).toMatchObject({ deleted: 0, failed: 0 });
});

/** Files whose names are `prefix` and a number. */
const filesOf = (prefix: string, count: number, text = "photo"): Tree =>
  Object.fromEntries(Array.from({ length: count }, (_, at) => [prefix + at, text]));
const HOME = filesOf("home/", 30);

test.each<[string, Tree, Tree]>([
  [
    "a site with new hashed names",
    { "index.html": "newer", ...filesOf("assets/new", 20), "css/new": "b" },
    { "index.html": "old", ...filesOf("assets/old", 40), "css/old": "a" },
  ],
  ["a removed subfolder", filesOf("a", 5), { ...filesOf("a", 5), ...filesOf("old/", 10) }],
  ["a renamed subfolder", { a: "", ...filesOf("new/", 30) }, { a: "", ...filesOf("old/", 30) }],
  ["a deletion among empty files", filesOf("a", 1, ""), filesOf("a", 3, "")],
  ["a site in which every name is new", filesOf("new", 2), filesOf("old", 30)],
  ["a small image in place of a large one", { "i/a.webp": "a" }, { "i/a.png": "a".repeat(400) }],
])("%s needs no option", async (_, sources, saved) => {
  const { to, sync } = benchOf(sources, saved);
  await sync();
  expect(treeOf(to)).toEqual(sources);
});

test("each option lifts one guard, and --max-delete changes nothing past its limit", async () => {
  const saved = filesOf("old", 3);
  const empty = benchOf({}, saved);
  await expect(empty.sync({ allowsNewSource: true })).rejects.toMatchObject({
    code: "EMPTY_SOURCE",
  });
  const tooMany = { code: "TOO_MANY_DELETIONS" };
  await expect(empty.sync({ allowsEmptySource: true, deletionsMax: 0 })).rejects.toMatchObject(
    tooMany,
  );
  const { to, sync } = benchOf({ fresh: "" }, saved);
  await expect(sync({ deletionsMax: 2 })).rejects.toMatchObject(tooMany);
  expect([treeOf(empty.to), treeOf(to)]).toEqual([saved, saved]);
  expect(await sync({ deletionsMax: 3 })).toMatchObject({ copied: 1, deleted: 3 });
});

test.each(["", "my disk/", "link/"])(
  "nothing is deleted below the folder %j while its disk is away, however much is left",
  async (below) => {
    const { root, from, to, sync, machine } = benchOf(HOME, {}, true);
    const point = below === "link/" ? join(root, "mnt") : resolve(from, below);
    writeTree(point, { ...HOME, photo: "photo" });
    if (below === "link/") symlinkSync(point, join(from, "link"));
    machine.mounts[point] = "/";
    await sync({ deletesExtra: false });
    const saved = Object.keys(treeOf(to));
    delete machine.mounts[point];
    rmSync(join(point, "photo"));
    // Neither of these runs forgets the disk.
    await sync({ deletesExtra: false });
    await sync({ allowsNewSource: true, isDryRun: true });
    await expect(sync({ allowsEmptySource: true })).rejects.toThrow(
      `nothing is mounted on ${point}, and --delete would remove 1 file`,
    );
    expect(Object.keys(treeOf(to))).toEqual(saved);
    expect(await sync({ allowsNewSource: true })).toMatchObject({ deleted: 1 });
    rmSync(join(point, "home/0"));
    expect(await sync()).toMatchObject({ deleted: 1 });
  },
);

test("a disk whose mount point went with it is missed, and other folders may still lose files", async () => {
  const { from, sync, machine } = benchOf({ ...HOME, "usb/photo": "photo" }, {});
  machine.mounts[join(from, "usb")] = "/";
  await sync();
  delete machine.mounts[join(from, "usb")];
  for (const name of ["usb", "home/0"]) rmSync(join(from, name), { recursive: true });
  expect(await sync({ filter: filterOf("-usb") })).toMatchObject({ deleted: 1 });
  await expect(sync()).rejects.toThrow("nothing is mounted on");
});

test("a disk of /etc/fstab is missed at the first run", async () => {
  const { root, sync, machine } = benchOf(HOME, { ...HOME, photo: "photo" });
  machine.fstab = `# /dev/b ${root}/from ext4\n/dev/c none swap sw\n  UUID=1\t${root}/ ext4 nofail 0 2\r\n`;
  await expect(sync()).rejects.toThrow(`nothing is mounted on ${root},`);
  machine.mounts[root] = "/";
  expect(await sync()).toMatchObject({ deleted: 1 });
});

const UNKNOWN = { code: "UNKNOWN_SOURCE" };
const STRAYS = { ".keep": "", README: "the photos are here" };

test("a container that finds another mount behind its folder deletes nothing", async () => {
  const { from, to, sync, machine } = benchOf({ ...STRAYS, photo: "photo" }, {});
  machine.mounts[from] = "/";
  await sync();
  machine.mounts[from] = "/mnt/photos";
  rmSync(join(from, "photo"));
  await expect(sync()).rejects.toMatchObject(UNKNOWN);
  await sync({ deletesExtra: false });
  await expect(sync()).rejects.toMatchObject(UNKNOWN);
  expect(treeOf(to)).toHaveProperty("photo");
  await sync({ allowsNewSource: true });
  rmSync(join(from, "README"));
  expect(await sync()).toMatchObject({ deleted: 1 });
});

test("a record that is damaged or cannot be written stops no copy", async () => {
  for (const state of ["state", "state/source-disks.json"]) {
    const { root, sync } = benchOf(HOME, {});
    writeTree(root, { [state]: "[{" });
    expect(await sync()).toMatchObject({ copied: 30 });
  }
});

test("a stray file is not copied before a refusal, even in a long listing or beside an error", async () => {
  const { source, sync } = benchOf({ "disk/log": "up" }, { "disk/image": "x".repeat(100) });
  source.list = async function* () {
    yield { name: "disk/log", size: 2, stamp: "" };
    yield { name: "disk/lost+found/", why: new EngineError("FAILED", "permission denied") };
    for (let at = 100_000; at <= 150_000; at++) yield { name: `home/${at}`, size: 0, stamp: "" };
  };
  const kinds = new Set<string>();
  const report = async ({ kind }) => void kinds.add(kind);
  await expect(sync({ report, isDryRun: true, deletionsMax: 0 })).rejects.toThrow(
    "--max-delete is 0",
  );
  expect([...kinds]).toEqual(["failed"]);
});

test("nothing is deleted after a failed copy", async () => {
  const { to, sync } = benchOf({ "a/b": "1", c: "2" }, { a: "in the way", c: "1", extra: "" });
  const events = [];
  const report = async (event) => void events.push(event);
  expect(await sync({ report })).toMatchObject({ failed: 1, copied: 1, deleted: 0 });
  expect(events.find(({ error }) => error).error.message).toContain(
    "/a is a link or a file; remove",
  );
  expect(treeOf(to)).toEqual({ a: "in the way", c: "2", extra: "" });
});

test("nothing is deleted after a listing that is cut short or out of order", async () => {
  const files = { a: "1", b: "2", c: "3" };
  const { to, source, sync } = benchOf(files, files);
  const [b, c] = [(await source.find("b"))!, (await source.find("c"))!];
  source.list = async function* () {
    yield b;
    throw new EngineError("UNAVAILABLE", "cut short");
  };
  await expect(sync()).rejects.toThrow("cut short");
  source.list = async function* () {
    yield* [c, b];
  };
  await expect(sync()).rejects.toThrow("order");
  expect(treeOf(to)).toEqual(files);
});

test("what a skipped link or an exclusion hides is not deleted", async () => {
  const kept = { "link/a.txt": "1", "link.txt": "2", "b.log": "3" };
  const { from, to, sync } = benchOf({}, { ...kept, "link-not.txt": "4" });
  for (const name of ["link", "link.txt"]) symlinkSync("unmounted", join(from, name));
  await sync({ filter: filterOf("-*", "+*.txt"), allowsEmptySource: true });
  expect(treeOf(to)).toEqual(kept);
});

test("links are followed, but not in a loop", async () => {
  const { from, to, sync } = benchOf({ "d/a": "1" }, {}, true);
  symlinkSync("d", join(from, "e"));
  symlinkSync("..", join(from, "d/up"));
  await sync();
  expect(treeOf(to)).toEqual({ "d/a": "1", "e/a": "1" });
});

test("a move keeps a source that failed or changed meanwhile", async () => {
  const { from, target, sync } = benchOf({ "a/b": "1", busy: "2", fine: "3" }, { a: "" });
  const write = target.write.bind(target);
  target.write = async (...args) => {
    const written = await write(...args);
    if (args[0] === "busy") writeFileSync(join(from, "busy"), "2 and more");
    return written;
  };
  const tally = await sync({ moves: true, keeps: "none", deletesExtra: false });
  expect(tally).toMatchObject({ failed: 2, copied: 1 });
  expect(treeOf(from)).toEqual({ "a/b": "1", busy: "2 and more" });
});

test.each([
  ["rewritten", 17],
  ["truncated", 1],
])("a file that is %s while it is read is not copied", async (_, mebibytes) => {
  const { from, to, source, target } = benchOf({ dump: "a".repeat(17 << 20) }, { dump: "old" });
  utimesSync(join(from, "dump"), 1, 1);
  const content = await source.open("dump");
  const change = () => writeFileSync(join(from, "dump"), "b".repeat(mebibytes << 20));
  await expect(target.write("dump", content, change)).rejects.toThrow("changed while it was read");
  content.close();
  expect(treeOf(to)).toEqual({ dump: "old" });
});

test("a name that is not UTF-8 fails, unless it is excluded", async () => {
  const { from, sync } = benchOf({ fine: "" }, { fine: "", extra: "" });
  writeFileSync(Buffer.from(`${from}/caf\xe9.mp3`, "latin1"), "");
  expect(await sync()).toMatchObject({ failed: 1, deleted: 0 });
  expect(await sync({ filter: filterOf("-*.mp3") })).toMatchObject({ failed: 0, deleted: 1 });
});

test("no name leads out of the target", async () => {
  const { root, to, target } = benchOf({}, {});
  symlinkSync(root, join(to, "link"));
  symlinkSync(join(writeTree(root, { file: "kept" }), "file"), join(to, "file-link"));
  const content = { size: 1, stamp: "", pieces: [Uint8Array.of(120)], close: () => {} };
  for (const name of ["../x", "a/../../x", "/x", "link/x", "file-link"])
    await expect(target.write(name, content, () => {})).rejects.toThrow("is not written");
  expect(treeOf(root)).toEqual({ file: "kept" });
});

test("the draft of a running process stays, and is never copied", async () => {
  const draft = `.cairn-${process.ppid}-${crypto.randomUUID()}.part`;
  const { to, sync } = benchOf({ [`d/${draft}`]: "half" }, { [draft]: "half" });
  await sync();
  expect(treeOf(to)).toEqual({ [draft]: "half" });
});
