import { expect, test } from "bun:test";
import { differingSettings, settingsToRestore } from "../../src/engine/backup/settings.ts";

const CONFIG = `
[cluster]
id = "00"
[node]
name = "a"
[listen]
admin = "alpha:7102"
adminToken = "new"
oldAdminToken = "old"
nbdAllowPlain = true
[tls]
cert = "cert.pem"
[merge]
backupquorum = 2
[store]
historyBytes = 7
[later]
switch = true
list = [1]
[[member]]
name = "a"
`;

test("every setting is restored or named, also in a section that is added later", () => {
  const { knobs, settings, notes } = settingsToRestore({ config: CONFIG }, 3);
  expect(knobs).toEqual({ backupquorum: 2 });
  expect(settings).toEqual({
    listen: { adminToken: "new" },
    store: { historyBytes: 7 },
    later: { switch: true },
  });
  expect(notes[0]).toBe(
    "these settings are not restored: listen.oldAdminToken, listen.nbdAllowPlain, tls.cert, later.list",
  );
});

test("a setting that another node had otherwise is named", () => {
  const other = CONFIG.replace('name = "a"', 'name = "b"').replace("= 7", "= 8");
  const differing = differingSettings(CONFIG, [CONFIG, other]);
  expect(differing).toEqual(["store.historyBytes"]);
  expect(settingsToRestore({ config: CONFIG, differing }, 3).notes.at(-1)).toEndWith(
    "values of their own for store.historyBytes",
  );
});
