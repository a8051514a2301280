/** What a restored log says about itself cannot end its hold. */
import { expect, test } from "bun:test";
import { readNoteFile } from "../../src/engine/client/log/note-file.ts";
import { HELD_LOG_MARK } from "../../src/engine/log/format/held-mark.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";

test("a restored log's own checkpoint is no proof, and that from before the loss is", async () => {
  await using folder = await emptyFolder();
  const script = `cairn up --data old --nodes 1 --run 'echo one | cairn log add - --wait signed
      cairn backup create --init b; cairn log checkpoint > before' > /dev/null
    cairn backup restore b --dir new --nodes 1 > /dev/null
    cairn up --data new --run 'cairn log checkpoint > own
      curl -s $LOG_URL/checkpoint > fetched
      { cairn log verify --old fetched; cairn log publish dir:copy; cairn backup create --init held; } > /dev/null
      for file in own fetched before; do cairn log resume --checkpoint $file > /dev/null && echo $file; done
      cairn log checkpoint | cmp - before; cmp copy/checkpoint before'
    cairn backup restore held --dir later --nodes 1 --checkpoint before > /dev/null
    cairn up --data later --run 'cairn log checkpoint | cmp - before'
    cairn backup restore b --dir again --nodes 1 --checkpoint own`;
  const env = { CAIRN_BACKUP_PASSPHRASE: "words" };
  const { stdout, stderr } = await shell(script, { folder: folder.path, env });
  expect(stdout, stderr).toBe("before\n");
  expect(stderr.match(/LOG_HELD.: (own|fetched) comes from a restored/g)).toHaveLength(3);
  expect(stderr.match(/^(error|cmp)/gm), stderr).toHaveLength(3);
}, 180_000);

test("a file with the mark is refused, and one without it may be as long as any note", async () => {
  await using folder = await emptyFolder();
  const path = `${folder.path}/checkpoint`;
  await Bun.write(path, "x".repeat(100_000));
  expect(await readNoteFile(path)).toHaveLength(100_000);
  await Bun.write(path, `origin\n1\n\n${HELD_LOG_MARK}`);
  await expect(readNoteFile(path)).rejects.toMatchObject({ code: "LOG_HELD" });
});
