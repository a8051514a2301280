/** What the holder of a key from `s3 bucket share` cannot do. */
import { expect, test } from "bun:test";
import { emptyFolder, shell } from "../../cli/run-cairn.ts";

const SCRIPT = `set -e
may() { if (. ./$1; cairn s3 list $2) > /dev/null; then echo "$1 opens $2"; fi; }
{
  for bucket in docs docs2; do cairn s3 bucket create $bucket; done
  cairn s3 bucket share docs > shared
  cairn s3 bucket share docs2 > other
  cairn s3 bucket share docs > widened
  cairn s3 key update "$(. ./widened; echo $AWS_ACCESS_KEY_ID)" --grant docs:rl --grant docs2:rl
  echo an-application-secret > secret
  cairn s3 key create --access-key CKSHOP --secret-key-file secret --grant docs:rl
  { cat shared; echo "export CAIRN_S3_KEY=CKSHOP:$(cat secret)"; } > application
  (. ./shared; cairn s3 cp secret s3://docs/page --acl public-read)
} > /dev/null
may shared docs
curl -so /dev/null -w '%{http_code}\\n' "$S3_ENDPOINT/docs/page"
{ cairn s3 delete docs/page; cairn s3 bucket delete docs --yes; cairn s3 bucket create docs; } > /dev/null
echo again
for key in shared other widened application; do may $key docs; may $key docs2; done
cairn s3 key list | grep "$(. ./shared; echo $AWS_ACCESS_KEY_ID)" | grep -o revoked
`;

test.skipIf(Bun.which("curl") === null)(
  "a shared key publishes nothing and ends with its bucket, and other keys go on",
  async () => {
    await using folder = await emptyFolder();
    await Bun.write(`${folder.path}/run.sh`, SCRIPT);
    const line = "cairn up --data c --nodes 1 --no-merge --run 'bash run.sh'";
    const { stdout, stderr } = await shell(line, { folder: folder.path });
    expect(stdout.trimEnd().split("\n"), stderr).toEqual([
      "shared opens docs",
      "403",
      "again",
      "other opens docs2",
      "widened opens docs2",
      "application opens docs",
      "revoked",
    ]);
  },
  90_000,
);
