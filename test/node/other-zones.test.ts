/** What a node tells its log about the members in other zones. */
import { expect, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { OTHER_ZONES_FILE, otherZonesLine } from "../../src/engine/log/merge/files.ts";
import { ZoneFile } from "../../src/engine/node/log/zone-file.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { configOf, names, P } from "../log/merge/fixture.ts";

test("the storage role and the signer wait for the members of other zones, and without zones for none", async () => {
  await using folder = await emptyFolder();
  const [merge, members] = [configOf(P), [P, ...names("s1,s2")]];
  const file = join(folder.path, merge.folder, OTHER_ZONES_FILE);
  mkdirSync(join(folder.path, merge.folder));
  const log = { elsewhere: [], connect: () => ({ send() {} }), status: () => null };
  const zones = new ZoneFile({ dir: folder.path, merge } as never, log as never);
  const places = members.map((id, at) => ({
    id,
    zone: "xxy"[at]!,
    configured: "",
    capacityBytes: 0,
  }));
  const map = { members: members.map((id) => ({ id })) };
  zones.look({ ...map, places } as never);
  await zones.record();
  expect(log.elsewhere).toEqual(names("s2"));
  expect(readFileSync(file, "utf8")).toBe(otherZonesLine(names("s2")));
  zones.look(map as never);
  await zones.record();
  expect([log.elsewhere, existsSync(file)]).toEqual([[], false]);
});
