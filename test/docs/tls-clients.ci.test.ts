/**
 * Runs the table of clients in docs/security.md against one node with the default TLS, in a
 * network of its own. A client gets only its line and the settings that Cairn hands out.
 */
import { beforeAll, describe, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ROOT } from "../../scripts/docs/pages.ts";
import { shellQuote } from "../../src/engine/base/text.ts";
import { BINARY, emptyFolder, shell } from "../cli/run-cairn.ts";

const UNSHARE = "unshare --net --mount --pid --fork --kill-child --mount-proc";
const TOOLS = "aws python3 mc rclone restic etcdctl qemu-img nbdinfo curl ip openssl".split(" ");
const canRun =
  TOOLS.every((tool) => Bun.which(tool) !== null) &&
  Bun.spawnSync([...UNSHARE.split(" "), "true"]).success;

const PAGE = readFileSync(join(ROOT, "docs/security.md"), "utf8");
const SECTION = PAGE.split(/^##+ /m).find((each) => each.startsWith("TLS\n")) ?? "";
const LINES = new Map(
  [...SECTION.matchAll(/^\| (\w+)[^|]* \| `(.*?)` \|/gm)].map(([, name, line]) => [name!, line!]),
);
/** A part of what each client prints, which it can only have from the cluster. */
const S3_OUTPUTS = {
  aws: "note.txt",
  boto3: "note.txt",
  mc: "note.txt",
  rclone: "note.txt",
  restic: "created restic repository",
};
const OUTPUTS = { ...S3_OUTPUTS, etcdctl: "hello", qemu: "16 MiB", nbdinfo: "16777216" };

const ENV = 'eval "$(cairn env --cluster c/a)"';
const SHARE = "cairn s3 rm -r s3://docs/restic --yes --cluster c/a; . ./share.sh";
/** A shell that trusts a company's authority, whose server is on port 4433. */
const COMPANY = "export SSL_CERT_FILE=$PWD/company.pem AWS_CA_BUNDLE=$PWD/company.pem";
const STILL_TRUSTED = `curl -fsS -o /dev/null https://localhost:4433 && rclone ls cairn:docs &&
  [ $(grep -c BEGIN $SSL_CERT_FILE) -gt 50 ]`;
const PORTS = { admin: 7102, log: 7103, s3: 7105, etcd: 7106, console: 7107 };
const REFUSAL = "this port requires TLS: use https://";

type Check = readonly [name: string, script: string, part: string];
const rowsOf = (way: string, setup: string, outputs: Record<string, string>): Check[] =>
  Object.entries(outputs).map(([name, part]) => [
    `${name} connects after ${way}`,
    `${setup}\n${LINES.get(name)}`,
    part,
  ]);

const CHECKS: readonly Check[] = [
  ...rowsOf("cairn env", ENV, OUTPUTS),
  ...rowsOf("a share's file", ". ./share.sh", S3_OUTPUTS).map(
    ([name, script, part]): Check => [
      name,
      name.startsWith("restic") ? `${SHARE}\n${script}` : script,
      part,
    ],
  ),
  [
    "cairn env keeps the shell's authorities",
    `${COMPANY}; ${ENV}; ${ENV}; ${STILL_TRUSTED}`,
    "note.txt",
  ],
  [
    "a share's file keeps them too",
    `${COMPANY}; . ./share.sh; . ./share.sh; ${STILL_TRUSTED}`,
    "note.txt",
  ],
  ...Object.entries(PORTS).map(
    ([name, port]): Check => [
      `the ${name} port answers plain HTTP with 400`,
      `curl -sSi http://127.0.0.1:${port}/docs | tee answer; grep -q '^HTTP/1.1 400' answer`,
      REFUSAL,
    ],
  ),
  ["aws shows that answer", `${ENV}; ! aws --endpoint-url http://127.0.0.1:7105 s3 ls`, REFUSAL],
  [
    "plain HTTP/2 is sent away with the reason",
    "! curl -sSv --http2-prior-knowledge http://127.0.0.1:7106",
    "GOAWAY, error=12",
  ],
  [
    "qemu without TLS is told its own option",
    "! qemu-img info nbd://127.0.0.1:7104/vm",
    "tls-creds",
  ],
  [
    "a token for a certificate that no port asks for is refused",
    "! cairn token create kube --certificate --grant 'kv:*:rw' --cluster c/a && ! cairn token list --cluster c/a | grep kube",
    "tls.clientCa",
  ],
  [
    "the command of up --run gets the same settings",
    `kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done; ${COMPANY}
    cairn backup restore backups --dir drill --nodes 1
    cairn up --data drill --run ${shellQuote(`${LINES.get("etcdctl")} && ${LINES.get("rclone")}`)}`,
    "note.txt",
  ],
];

const PREPARE = `set -e; ip link set lo up; export HOME=$PWD CAIRN_BACKUP_PASSPHRASE='a long passphrase'
export RESTIC_PASSWORD=secret AWS_EC2_METADATA_DISABLED=true AWS_MAX_ATTEMPTS=1 MC_UPDATE=off
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout company.key -out company.pem
openssl s_server -www -accept 127.0.0.1:4433 -cert company.pem -key company.key > /dev/null &
(umask 077; openssl rand -hex 32 > secret)
cairn node run --dir c/a --name a --peers a=127.0.0.1 --secret-file secret --console-port 7107 > node.log 2>&1 &
echo $! > pid
until cairn status --cluster c/a > /dev/null 2>&1; do kill -0 $!; sleep 0.2; done
(export CAIRN_CLUSTER=c/a; cairn kv put motd hello; cairn volume create vm --size 16M; cairn s3 bucket create docs
  echo text | cairn s3 put - docs/note.txt; cairn s3 bucket share docs > share.sh; cairn backup create --init backups)
check() { status=0; output=$(bash -euc "$1" 2>&1) || status=$?; printf '\\036%s\\037%s' $status "$output"; }`;

describe.skipIf(!canRun)(`clients of a default cluster (needs root, ${TOOLS.join(", ")})`, () => {
  let records: string[];
  beforeAll(async () => {
    await using folder = await emptyFolder();
    const checks = CHECKS.map(([, script]) => `check ${shellQuote(script)}`);
    writeFileSync(join(folder.path, "run.sh"), [PREPARE, ...checks].join("\n"));
    const ran = await shell(`timeout -s KILL 280 env -i PATH="$PATH" ${UNSHARE} bash run.sh`, {
      folder: folder.path,
      env: { PATH: `${dirname(BINARY)}:${process.env["PATH"]}:/usr/sbin` },
    });
    expect(ran.status, ran.stdout + ran.stderr).toBe(0);
    records = ran.stdout.split("\x1e").slice(1);
  }, 300_000);

  test("every row of the table is run", () => {
    expect([...LINES.keys()]).toEqual(Object.keys(OUTPUTS));
  });

  for (const [at, [name, script, part]] of CHECKS.entries())
    test(name, () => {
      const [status, output] = records[at]?.split("\x1f") ?? [];
      expect({ status, output }, script).toEqual({
        status: "0",
        output: expect.stringContaining(part),
      });
    });
});
