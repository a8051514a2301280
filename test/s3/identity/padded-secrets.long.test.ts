/** White space around a secret, as editors and secret stores leave it. */
import { expect, test } from "bun:test";
import { emptyFolder, shell } from "../../cli/run-cairn.ts";

test("a secret works without the white space that it was given or stored with", async () => {
  await using folder = await emptyFolder();
  const stored = {
    changes: { users: { old: { secret: "a-long-secret ", policies: ["readwrite"] } } },
  };
  await Bun.write(`${folder.path}/stored.json`, JSON.stringify(stored));
  await Bun.write(`${folder.path}/secret`, " a-long-secret \n\n");
  await Bun.write(
    `${folder.path}/script`,
    `cairn s3 user create file --policy readwrite --secret-key-file secret > /dev/null
    cairn s3 user create word 'a-long-secret ' --policy readwrite > /dev/null
    curl -sf -o /dev/null -H content-type:application/json -d @stored.json $ADMIN_URL/s3/identities
    for key in file:a-long-secret word:a-long-secret 'word:a-long-secret  ' old:a-long-secret \\
      'old:a-long-secret ' old:another-secret; do
      CAIRN_S3_KEY="$key" cairn s3 ls > /dev/null && echo yes || echo no
    done`,
  );
  const line = "cairn up --data c --nodes 1 --no-merge --run 'sh script'";
  const { stdout, stderr } = await shell(line, { folder: folder.path });
  expect(stdout, stderr).toBe(`${"yes\n".repeat(5)}no\n`);
}, 60_000);
