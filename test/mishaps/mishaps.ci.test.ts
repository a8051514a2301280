/**
 * For each mishap in table.ts, the first message names the cause, and following its advice repairs it.
 * `MISHAP=clock` runs only the rows whose name has that word, after those that found the cluster.
 */
import { beforeAll, describe, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { shellQuote } from "../../src/engine/base/text.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";
import { FOUNDING, HARMLESS, MISHAPS } from "./table.ts";

const UNSHARE = "unshare --net --mount --pid --fork --kill-child --mount-proc";
const TOOLS = ["ip", "nft", "jq", "useradd", "faketime", "nginx", "etcdctl", "cc", "curl", "perl"];
const canRun =
  TOOLS.every((tool) => Bun.which(tool, { PATH: `${process.env["PATH"]}:/usr/sbin` }) !== null) &&
  Bun.spawnSync([...UNSHARE.split(" "), "true"]).success;

const isChosen = ({ name }) => new RegExp(process.env["MISHAP"] ?? "").test(name);
const rows = [...FOUNDING, ...HARMLESS.filter(isChosen), ...MISHAPS.filter(isChosen)];

/** Prints a row's record: the first message, whether the cluster then works, and all other output. */
const scriptOf = ({ cause, run = ":", repair = ":", works = "cairn doctor" }) => `
{ ${cause}
} > steps 2>&1
{ ${run}
} > said 2>&1
{ ${repair}
  eventually ${shellQuote(works)}
} >> steps 2>&1
printf '\\036%s\\037%s\\037%s' $? "$(< said)" "$(< steps)"`;

describe.skipIf(!canRun)(`mishaps (needs root, ${TOOLS.join(", ")})`, () => {
  let records: string[][];
  beforeAll(async () => {
    await using folder = await emptyFolder();
    const machines = readFileSync(join(import.meta.dir, "machines.sh"), "utf8");
    const script = [
      `PATH=$PATH:${shellQuote(dirname(Bun.which("nginx") ?? ""))}`,
      `CC=${shellQuote(Bun.which("cc") ?? "")}`,
      `MISHAPS=${shellQuote(import.meta.dir)}`,
      machines,
      ...rows.map(scriptOf),
    ];
    writeFileSync(join(folder.path, "run.sh"), script.join("\n"));
    const { stdout, stderr } = await shell(`${UNSHARE} bash run.sh < /dev/null`, {
      folder: folder.path,
    });
    records = stdout
      .split("\x1e")
      .slice(1)
      .map((record) => record.split("\x1f"));
    expect(records.length, stderr).toBe(rows.length);
  }, 1_500_000);

  for (const [at, { name, says = /^$/, advises = /^$/ }] of rows.entries())
    test(name, () => {
      const [status, said, steps] = records[at];
      expect(said, steps).toMatch(says);
      expect(said).toMatch(advises);
      expect(status, steps).toBe("0");
    });
});
