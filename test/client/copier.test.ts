/** The copier between two directories: what it compares, and when it may delete. */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, utimesSync, writeFileSync } from "node:fs";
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
  const sync = async (plan: Partial<CopyPlan> = {}, job = "") => {
    const copier = new Copier({
      disks: new SourceDisks(from, job, join(root, "state"), read),
      allowsNewSource: true,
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

test.each(["a folder", "a link"])(
  "%s that is an empty mount point deletes nothing",
  async (kind) => {
    const names = ["a/disk/2026/file"];
    const saved = { ...Object.fromEntries(names.map((name) => [name, ""])), "a/other": "old" };
    const { root, from, to, sync } = benchOf({ "a/other": "new" }, saved, true);
    mkdirSync(kind === "a link" ? join(root, "mnt") : join(from, "a/disk"));
    if (kind === "a link") symlinkSync(join(root, "mnt"), join(from, "a/disk"));
    await expect(sync()).rejects.toThrow(
      "a/disk/ has no file to copy, and --delete would remove 1 file",
    );
    expect(treeOf(to)).toEqual(saved);
    expect(await sync({ allowsEmptySource: true })).toMatchObject({ deleted: names.length });
  },
);

/** Files whose names are `prefix` and a number. */
const filesOf = (prefix: string, count: number, text = "photo"): Tree =>
  Object.fromEntries(Array.from({ length: count }, (_, at) => [prefix + at, text]));
const HOME = filesOf("home/", 30);
const NOTE = { NOT_MOUNTED: "mount the disk" };

test.each<[string, Tree, Tree]>([
  ["a new stray file", { "app.log": "started" }, { photo: "photo" }],
  ["many new stray files", filesOf("log", 30), filesOf("2026/", 3)],
  ["an empty file that the disk has too", { ".keep": "" }, { ".keep": "", photo: "photo" }],
  ["a file that an earlier run copied", NOTE, { ...NOTE, ...filesOf("2026/", 11) }],
  ["two files that the disk has too", filesOf("a", 2), { ...filesOf("a", 2), ...filesOf("b", 6) }],
  ["many files that the disk has too", HOME, { ...HOME, ...filesOf("2026/", 61) }],
  ["a copied stray file beside one large file", NOTE, { ...NOTE, image: "x".repeat(141) }],
  ["a stray file in a subfolder", { ...HOME, "d/log": "up" }, { ...HOME, ...filesOf("d/", 3) }],
  ["an empty file in a subfolder", { ...HOME, "d/.keep": "" }, { ...HOME, "d/photo": "photo" }],
  ["an excluded file in a subfolder", { ...HOME, "d/a.tmp": "a" }, { ...HOME, "d/photo": "" }],
])("a mount point with %s is refused twice, and changes nothing", async (_, sources, saved) => {
  const { to, sync } = benchOf(sources, saved);
  const filter = filterOf("-*.tmp");
  for (let run = 0; run < 2; run++)
    await expect(sync({ filter })).rejects.toMatchObject({ code: "EMPTY_SOURCE" });
  expect(treeOf(to)).toEqual(saved);
  await sync({ allowsEmptySource: true });
  expect(treeOf(to)).toEqual(sources);
});

test.each<[string, Tree, Tree]>([
  [
    "a site with new hashed names",
    { "index.html": "newer", ...filesOf("assets/new", 20), "css/new": "b" },
    { "index.html": "old", ...filesOf("assets/old", 40), "css/old": "a" },
  ],
  ["a removed subfolder", filesOf("a", 5), { ...filesOf("a", 5), ...filesOf("old/", 10) }],
  ["a renamed subfolder", { a: "", ...filesOf("new/", 30) }, { a: "", ...filesOf("old/", 30) }],
  ["a deletion among empty files", filesOf("a", 1, ""), filesOf("a", 3, "")],
])("%s is within the limits", async (_, sources, saved) => {
  const { to, sync } = benchOf(sources, saved);
  await sync();
  expect(treeOf(to)).toEqual(sources);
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
    await sync({ allowsEmptySource: true, isDryRun: true });
    await expect(sync()).rejects.toThrow(
      `nothing is mounted on ${point}, and --delete would remove 1 file`,
    );
    expect(Object.keys(treeOf(to))).toEqual(saved);
    expect(await sync({ allowsEmptySource: true })).toMatchObject({ deleted: 1 });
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

test("most files may go only while the source is on the mounts of an earlier run", async () => {
  const { from, sync, machine } = benchOf({ ...filesOf("a", 11), ...filesOf("b/", 200) }, {});
  machine.mounts[from] = "/";
  await sync();
  rmSync(join(from, "b"), { recursive: true });
  // This is what a container sees when the disk behind its folder is not mounted on the host.
  machine.mounts[from] = "/mnt/photos";
  await expect(sync()).rejects.toThrow("has only 11 files");
  machine.mounts[from] = "/";
  expect(await sync()).toMatchObject({ deleted: 200 });
});

const BY_DEFAULT = { allowsNewSource: false };
const UNKNOWN = { code: "UNKNOWN_SOURCE" };
const STRAYS = { ".keep": "", README: "the photos are here" };

test("a directory that was never found complete deletes nothing, whatever ran from it before", async () => {
  const saved = { ...STRAYS, ...filesOf("photo", 3) };
  const { to, sync } = benchOf(STRAYS, saved);
  await sync({ deletesExtra: false });
  await sync({ deletesExtra: false, keeps: "none" });
  await sync({ isDryRun: true });
  await sync({ ...BY_DEFAULT, filter: filterOf("-photo*") }, "other patterns");
  for (let run = 0; run < 2; run++) await expect(sync(BY_DEFAULT)).rejects.toMatchObject(UNKNOWN);
  expect(treeOf(to)).toEqual(saved);
});

test.each<[string, Tree, Partial<CopyPlan>]>([
  ["into an empty target", {}, { ...BY_DEFAULT, deletesExtra: false }],
  ["with nothing to delete", STRAYS, BY_DEFAULT],
  ["that was allowed to delete", { ...STRAYS, old: "" }, {}],
])("after a sync %s, deletions need no option", async (_, saved, plan) => {
  const { from, to, sync } = benchOf({ ...STRAYS, photo: "photo" }, saved);
  await sync(plan);
  rmSync(join(from, "photo"));
  await sync(BY_DEFAULT);
  expect(treeOf(to)).toEqual(STRAYS);
});

test("a container that finds another mount behind its folder deletes nothing", async () => {
  const { from, to, sync, machine } = benchOf({ ...STRAYS, photo: "photo" }, {});
  machine.mounts[from] = "/";
  await sync(BY_DEFAULT);
  machine.mounts[from] = "/mnt/photos";
  rmSync(join(from, "photo"));
  await expect(sync(BY_DEFAULT)).rejects.toMatchObject(UNKNOWN);
  await sync({ deletesExtra: false });
  await expect(sync(BY_DEFAULT)).rejects.toMatchObject(UNKNOWN);
  expect(treeOf(to)).toHaveProperty("photo");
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
  await expect(sync({ report, isDryRun: true })).rejects.toThrow("disk/ has no file in common");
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
