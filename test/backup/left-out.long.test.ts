/** What a backup leaves out. */
import { expect, test } from "bun:test";
import { emptyFolder, shell } from "../cli/run-cairn.ts";

test("a backup says that it lacks a volume's snapshots, and only if there are any", async () => {
  await using folder = await emptyFolder();
  const line = `cairn up --data c --nodes 1 --run 'set -e; cairn backup create --init b
    cairn volume snapshot create vol0 before; cairn backup create b'`;
  const env = { CAIRN_BACKUP_PASSPHRASE: "words" };
  const { stderr } = await shell(line, { folder: folder.path, env });
  expect(stderr.match(/^snapshots .*/gm), stderr).toEqual([
    "snapshots of the volume vol0 that no backup has: 1",
  ]);
}, 60_000);
