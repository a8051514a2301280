/** Real S3 clients with their default settings. Each writes through one node and reads through the others. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { liveCluster } from "../node/live-cluster.ts";
import { COMPILED } from "../node/up-bench.ts";
import { randomBytes } from "./cluster.ts";

setDefaultTimeout(180_000);
const live = liveCluster(COMPILED, 60_000);
const PYTHON = ["python3", "/usr/bin/python3"].find(
  (python) => Bun.which(python) !== null && Bun.spawnSync([python, "-c", "import boto3"]).success,
);

beforeAll(() => {
  const source = join(live.bench.folder, "source");
  mkdirSync(join(source, "sub dir"), { recursive: true });
  // Above the size at which the aws CLI, boto3 and s3cmd switch to multipart uploads.
  writeFileSync(join(source, "large"), randomBytes(17 * 1_024 * 1_024));
  for (const name of ["a+b", "100%", "🪨", "sub dir/x=y&z"])
    writeFileSync(join(source, name), name);
  writeFileSync(join(source, "empty"), "");
});

/** Runs a script with the endpoints of the three nodes in `$A`, `$B` and `$C`. */
async function passes(script: string): Promise<void> {
  const { accessKey, secretKey } = live.ready.s3;
  const child = Bun.spawn(["bash", "-euo", "pipefail", "-c", `exec 2>&1\n${script}`], {
    cwd: live.bench.folder,
    stdin: "ignore",
    env: {
      PATH: process.env["PATH"],
      HOME: live.bench.folder,
      LC_ALL: "C.UTF-8",
      AWS_ACCESS_KEY_ID: accessKey,
      AWS_SECRET_ACCESS_KEY: secretKey,
      AWS_EC2_METADATA_DISABLED: "true",
      ...Object.fromEntries(live.ready.nodes.map(({ id, s3 }) => [id.toUpperCase(), s3])),
    },
  });
  const [output, status] = await Promise.all([child.stdout.text(), child.exited]);
  expect(status === 0 ? "" : `exit ${status}\n${output}`).toBe("");
}

test.skipIf(Bun.which("aws") === null)("aws CLI: sync up, copy, sync down, remove", () =>
  passes(`
    aws --endpoint-url $A s3 mb s3://aws-cli
    aws --endpoint-url $B s3 sync source s3://aws-cli/up --quiet
    aws --endpoint-url $C s3 mv s3://aws-cli/up s3://aws-cli/moved --recursive --quiet
    aws --endpoint-url $A s3 sync s3://aws-cli/moved aws-out --quiet
    diff -r source aws-out
    aws --endpoint-url $B s3 rb s3://aws-cli --force`),
);

test.skipIf(PYTHON === undefined)(
  "boto3: managed transfers, pagination, presigned URL and form",
  () =>
    passes(`${PYTHON} - <<'END'
import filecmp, os, urllib.request, boto3, urllib3
from botocore.config import Config
a, b, c = (boto3.client("s3", endpoint_url=os.environ[name]) for name in "ABC")
b.create_bucket(Bucket="boto")
c.upload_file("source/large", "boto", "large")
a.copy({"Bucket": "boto", "Key": "large"}, "boto", "copy")
b.download_file("boto", "copy", "boto-out")
assert filecmp.cmp("source/large", "boto-out", shallow=False)
odd = ["a/../b", "x//y", "+", "%", "🪨", "\\x01", "k" * 1024]
for key in odd:
    a.put_object(Bucket="boto", Key=key, Body=key.encode())
    assert c.get_object(Bucket="boto", Key=key)["Body"].read() == key.encode()
pages = b.get_paginator("list_objects_v2").paginate(Bucket="boto", PaginationConfig={"PageSize": 2})
assert [each["Key"] for page in pages for each in page["Contents"]] == sorted(odd + ["large", "copy"])
v4 = boto3.client("s3", endpoint_url=os.environ["C"], config=Config(signature_version="s3v4"))
url = v4.generate_presigned_url("get_object", {"Bucket": "boto", "Key": "+"})
assert urllib.request.urlopen(url).read() == b"+"
form = v4.generate_presigned_post("boto", "posted")
fields = [*form["fields"].items(), ("file", ("name", b"x" * 600000))]
assert urllib3.PoolManager().request("POST", form["url"], fields=fields).status == 204
assert a.get_object(Bucket="boto", Key="posted")["Body"].read() == b"x" * 600000
END`),
);

test.skipIf(Bun.which("rclone") === null)("rclone: sync, check by download, move, purge", () =>
  passes(`
    export RCLONE_S3_PROVIDER=Other RCLONE_S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID RCLONE_S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
    rclone --s3-endpoint $C sync source :s3:rclone/up
    rclone --s3-endpoint $A check --download source :s3:rclone/up
    rclone --s3-endpoint $B move :s3:rclone/up :s3:rclone/moved
    rclone --s3-endpoint $C copy :s3:rclone/moved rclone-out
    diff -r source rclone-out
    rclone --s3-endpoint $A purge :s3:rclone`),
);

test.skipIf(Bun.which("s3cmd") === null)("s3cmd: sync up, info, copy, sync down, remove", () =>
  passes(`
    at() { local host=\${1#http://}; shift; s3cmd --host=$host --host-bucket=$host --no-ssl "$@"; }
    at $B mb s3://s3cmd
    at $A sync source/ s3://s3cmd/up/
    at $C info s3://s3cmd/up/large
    at $C cp s3://s3cmd/up/a+b s3://s3cmd/copy
    mkdir s3cmd-out
    at $B sync s3://s3cmd/up/ s3cmd-out/
    diff -r source s3cmd-out
    at $A rb --recursive --force s3://s3cmd`),
);

test.skipIf(Bun.which("restic") === null)("restic: backup, check --read-data, prune, restore", () =>
  passes(`
    export RESTIC_PASSWORD=test
    restic -r s3:$A/restic init
    head -c 3000000 /dev/urandom > dropped
    restic -r s3:$B/restic backup source dropped
    restic -r s3:$C/restic backup source
    restic -r s3:$A/restic forget --group-by host --keep-last 1 --prune
    restic -r s3:$B/restic check --read-data
    restic -r s3:$C/restic restore latest --target restic-out
    diff -r source restic-out/source`),
);
