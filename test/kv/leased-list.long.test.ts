/** A list shows which keys expire, so that its import makes none of them permanent. */
import { expect, test } from "bun:test";
import { emptyFolder, shell } from "../cli/run-cairn.ts";

test("an import of a list leaves out the keys with a lease, of a short page and of a long one", async () => {
  await using folder = await emptyFolder();
  const rows = Array.from({ length: 200 }, (_, at) => `{"key":"many/${at}","value":"v"}\n`);
  await Bun.write(`${folder.path}/many`, rows.join(""));
  const script = `cairn up --data c --nodes 1 --no-merge --run 'cairn kv import many > /dev/null
    { cairn kv put few/brief 1 --ttl 1h; cairn kv put few/lasting 2; } > /dev/null
    cairn kv list few/ --json > short; cairn kv list --json > long
    for file in short long; do
      cairn kv delete --prefix few/ > /dev/null
      cairn kv import $file; cairn kv list few/ --keys-only
    done'`;
  const { stdout, stderr } = await shell(script, { folder: folder.path });
  expect(stdout, stderr).toBe("1\nfew/lasting\n201\nfew/lasting\n");
  expect(stderr.match(/left out because they have a lease: 1$/gm)).toHaveLength(2);
  expect(await Bun.file(`${folder.path}/short`).text()).toMatch(
    /^\{"key":"few\/brief",.*"value":"1","lease":"\d+"\}\n.*"value":"2"\}\n$/,
  );
}, 90_000);
