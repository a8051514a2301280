/** Real S3 clients with their default settings. Each writes through one node and reads through the others. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { liveCluster } from "../cluster/cluster.ts";
import { randomBytes, sdkAt } from "./cluster.ts";
import { PYTHON } from "./python.ts";

setDefaultTimeout(180_000);
const live = liveCluster(60_000);
/** A Python with a current `awscrt`. */
const CRT_PYTHON = process.env["CRT_PYTHON"];
/** Midnight Commander has the same name. */
const HAS_MC =
  Bun.which("mc") !== null && /MinIO/.test(Bun.spawnSync(["mc", "--version"]).stdout.toString());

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
      CHECKPOINT_DISABLE: "1",
      ...Object.fromEntries(live.ready.nodes.map(({ id, s3 }) => [id.toUpperCase(), s3])),
    },
  });
  const [output, status] = await Promise.all([child.stdout.text(), child.exited]);
  expect(status === 0 ? "" : `exit ${status}\n${output}`).toBe("");
}

test.skipIf(Bun.which("aws") === null)("aws CLI: sync up, copy, sync down, website, remove", () =>
  passes(`
    aws --endpoint-url $A s3 mb s3://aws-cli
    aws --endpoint-url $B s3 sync source s3://aws-cli/up --quiet
    aws --endpoint-url $C s3 mv s3://aws-cli/up s3://aws-cli/moved --recursive --quiet
    aws --endpoint-url $A s3 sync s3://aws-cli/moved aws-out --quiet
    diff -r source aws-out
    aws --endpoint-url $A s3 website s3://aws-cli --index-document index.html --error-document 404.html
    aws --endpoint-url $C s3api get-bucket-website --bucket aws-cli | grep 404.html
    aws --endpoint-url $B s3 rb s3://aws-cli --force`),
);

test.skipIf(PYTHON === undefined)(
  "boto3: managed transfers, pagination, presigned URLs and forms",
  () =>
    passes(`${PYTHON} - <<'END'
import filecmp, os, urllib.request, boto3, urllib3
from botocore.config import Config
a, b, c = (boto3.client("s3", endpoint_url=os.environ[name]) for name in "ABC")
b.create_bucket(Bucket="boto", ObjectOwnership="ObjectWriter")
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
http = urllib3.PoolManager()
# By default, boto3 signs links and forms with Version 2.
for version in [None, "s3v4"]:
    signer = boto3.client("s3", endpoint_url=os.environ["C"], config=Config(signature_version=version))
    link = lambda operation, **given: signer.generate_presigned_url(operation, {"Bucket": "boto", **given})
    for key in ["+", "%", "🪨", "x//y"]:
        named = 'attachment; filename="é & b.txt"'
        assert urllib.request.urlopen(link("get_object", Key=key, ResponseContentDisposition=named)).read() == key.encode()
    url = link("put_object", Key="linked", ContentType="text/plain", ACL="public-read", Metadata={"by": "link"})
    assert ("AWSAccessKeyId" in url) == (version is None)
    headers = {"x-amz-acl": "public-read", "x-amz-meta-by": "link"} if version else {}
    assert http.request("PUT", url, body=b"y", headers={"Content-Type": "text/plain", **headers}).status == 200
    assert http.request("GET", os.environ["A"] + "/boto/linked").headers["x-amz-meta-by"] == "link"
    upload = {"Key": "parts", "UploadId": a.create_multipart_upload(Bucket="boto", Key="parts")["UploadId"]}
    assert http.request("PUT", link("upload_part", PartNumber=1, **upload), body=b"z").status == 200
    for listing in ["list_objects", "list_objects_v2", "list_object_versions"]:
        assert b"<Key>linked<" in http.request("GET", link(listing, Prefix="l")).data, listing
    assert http.request("DELETE", link("delete_object", Key="linked")).status == 204
    form = signer.generate_presigned_post("boto", "posted")
    posted = http.request("POST", form["url"], fields=[*form["fields"].items(), ("file", ("name", b"x" * 600000))])
    assert (posted.status, posted.headers["Location"]) == (204, os.environ["C"] + "/boto/posted")
    assert a.get_object(Bucket="boto", Key="posted")["Body"].read() == b"x" * 600000
END`),
);

test.skipIf(CRT_PYTHON === undefined)(
  "AWS's CRT client (CRT_PYTHON): an empty object and a large one",
  async () => {
    const s3 = sdkAt(live, 0);
    await s3.createBucket({ Bucket: "crt" });
    for (const Key of ["empty", "large"])
      await s3.putObject({
        Bucket: "crt",
        Key,
        Body: readFileSync(join(live.bench.folder, "source", Key)),
      });
    await passes(`${CRT_PYTHON} - <<'END'
import os
from awscrt import auth, http, s3
keys = auth.AwsCredentialsProvider.new_static(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])
client = s3.S3Client(region="us-east-1", credential_provider=keys, tls_mode=s3.S3RequestTlsMode.DISABLED)
for key in ["empty", "large"]:
    request = http.HttpRequest("GET", "/crt/" + key, http.HttpHeaders([("Host", os.environ["B"].split("//")[1])]))
    client.make_request(request=request, type=s3.S3RequestType.GET_OBJECT, recv_filepath="crt-" + key).finished_future.result(60)
END
    cmp source/empty crt-empty
    cmp source/large crt-large`);
  },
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
    aws --endpoint-url $A s3api put-bucket-ownership-controls --bucket s3cmd --ownership-controls "Rules=[{ObjectOwnership=ObjectWriter}]"
    at $A --signature-v2 setacl --acl-public s3://s3cmd/copy
    test "$(curl -fsS $B/s3cmd/copy)" = a+b
    test "$(curl -fsS "$(at $C signurl s3://s3cmd/up/a+b +60)")" = a+b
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

test.skipIf(!HAS_MC)("mc: mb --with-lock, retention, legalhold", () =>
  passes(`
    for name in a b c; do url=\${name^}; mc alias set $name \${!url} $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY; done
    locked() { if "$@" > said 2>&1; then return 1; fi; grep 'protected by Object Lock' said; }
    mc mb --with-lock a/vault
    mc retention set --default governance 30d b/vault
    mc cp --quiet source/large source/empty c/vault
    mc retention info a/vault/large | grep 'GOVERNANCE, expiring in 29 days'
    locked mc rm --versions --force b/vault/large
    locked mc retention set governance 1d c/vault/large
    mc retention set --bypass compliance 1d c/vault/large
    locked mc rm --versions --force --bypass a/vault/large
    mc retention clear b/vault/empty
    mc legalhold set c/vault/empty
    mc legalhold info a/vault/empty | grep ON
    locked mc rb --force b/vault
    mc legalhold clear c/vault/empty
    mc rm --versions --force a/vault/empty
    mc cat b/vault/large | cmp - source/large`),
);

test.skipIf(!HAS_MC)("mc: ready, info, quotas, and the error for the rest of admin", () =>
  passes(`
    mc alias set a $A $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY
    mc ready a
    mc admin info a | grep Bucket
    mc mb a/limited && mc quota set a/limited --size 1KiB && mc quota info a/limited | grep "1.0 KiB"
    if mc cp source/large a/limited/; then exit 1; fi
    mc quota clear a/limited && mc cp source/large a/limited/
    mc admin accesskey list a one two
    { mc admin config get a api 2>&1 || true; } | grep "Of MinIO's admin API it has"`),
);

test.skipIf(!HAS_MC)("mc: mirror -a, anonymous set, ilm rule add, tags", () =>
  passes(`
    for name in a b c; do url=\${name^}; mc alias set $name \${!url} $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY; done
    status() { curl -s -o /dev/null -w '%{http_code}' "$@"; }
    mc mb a/minio a/mirrored
    chmod 600 source/a+b
    mc mirror -a --quiet source b/minio/up
    mc mirror -a --quiet c/minio a/mirrored
    mc mirror -a --quiet b/mirrored/up mc-out
    diff -r source mc-out
    test $(stat -c %a mc-out/a+b) = 600
    test $(status $A/minio/up/empty) = 403
    mc anonymous set download a/minio/up
    mc anonymous get b/minio/up | grep download
    test $(status $C/minio/up/empty) = 200
    test $(status -X PUT -d x $C/minio/up/new) = 403
    mc anonymous set public a/minio
    test $(status -X PUT -d x $C/minio/up/new) = 200
    mc anonymous set none a/minio
    test $(status -X PUT -d x $C/minio/up/new) = 403
    mc version enable a/minio
    mc ilm rule add --expire-days 30 --prefix up/ --tags k=v --size-gt 1MiB a/minio
    mc ilm rule add --noncurrent-expire-days 7 --noncurrent-expire-newer 3 --expire-delete-marker b/minio
    mc ilm rule export c/minio | grep '"Days":30' | grep '"NewerNoncurrentVersions":3'
    mc tag set a/minio team=ops
    mc tag list b/minio | grep ops
    mc stat a/minio
    mc cp --quiet --tags keep=yes --attr owner=ann source/a+b a/minio/kept/k
    mc mirror -a --quiet a/minio/kept b/mirrored/kept
    test "$(mc find c/mirrored --tags keep=yes --metadata owner=ann)" = c/mirrored/kept/k
    mc rm --force --purge a/minio/kept
    test -z "$(mc ls --versions b/minio/kept/)"
    mc rb --force c/minio c/mirrored`),
);

test.skipIf(Bun.which("tofu") === null)(
  "OpenTofu: state with encrypt and use_lockfile",
  async () => {
    const dir = join(live.bench.folder, "tofu");
    mkdirSync(dir);
    writeFileSync(
      join(dir, "main.tf"),
      `terraform {
      backend "s3" {
        bucket                      = "tofu"
        key                         = "state"
        region                      = "us-east-1"
        endpoints                   = { s3 = "${live.node(0).s3}" }
        encrypt                     = true
        use_lockfile                = true
        use_path_style              = true
        skip_credentials_validation = true
        skip_requesting_account_id  = true
        skip_metadata_api_check     = true
      }
    }
    resource "terraform_data" "first" {
      input = "kept"
      # Runs while the state is locked.
      provisioner "local-exec" { command = "! tofu plan -no-color 2> second-run" }
    }
    output "value" { value = terraform_data.first.output }`,
    );
    const [s3, Bucket] = [sdkAt(live, 1), "tofu"];
    await s3.createBucket({ Bucket });
    await passes(`
    cd tofu
    tofu init -no-color
    tofu apply -no-color -auto-approve
    grep PreconditionFailed second-run
    test $(tofu output -raw value) = kept`);
    expect((await s3.listObjectsV2({ Bucket })).Contents?.map(({ Key }) => Key)).toEqual(["state"]);
    expect((await s3.headObject({ Bucket, Key: "state" })).ServerSideEncryption).toBe("AES256");
  },
);
