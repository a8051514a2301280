/**
 * The jobs that involve other programs, against a node with `--tls auto`: `env`, a shared bucket, and the
 * nightly backup. All runs in namespaces, with no route out and with an /etc of its own.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { dirname } from "node:path";
import { shellQuote } from "../../src/engine/base/text.ts";
import { BINARY, type Ended, emptyFolder, shell } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";

const UNSHARE = ["unshare", "--net", "--mount"];
const TOOLS = ["aws", "rclone", "systemd-analyze", "ip", "nsenter"];
const canRun =
  TOOLS.every((tool) => Bun.which(tool) !== null) && Bun.spawnSync([...UNSHARE, "true"]).success;

/** `systemctl` only records its calls. The node has a name, since clients treat an address differently. */
const MACHINE = `set -e
ip link set lo up
mkdir etc work bin operator colleague
mount -t overlay overlay -o lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/work /etc
mount -t tmpfs none /run
mkdir -p /run/systemd/system /etc/systemd/system
printf '#!/bin/sh\\necho "$*" >> %s/systemctl.log\\n' "$PWD" > bin/systemctl
chmod +x bin/systemctl
(umask 077; echo the-secret-of-this-test-0123456789 > secret)
exec ${shellQuote(BINARY)} node run --stdin --dir node --name a --peers a=localhost --secret-file secret --tls auto`;

describe.skipIf(!canRun)(`as root, with ${TOOLS.join(", ")}`, () => {
  let folder: Awaited<ReturnType<typeof emptyFolder>>;
  let node: Bun.Subprocess<"pipe", "ignore", "ignore">;

  /** Runs a line in the namespaces, in the home of the operator or of the colleague. */
  function run(line: string, who = "operator"): Promise<Ended> {
    const home = `${folder.path}/${who}`;
    const PATH = `${folder.path}/bin:${dirname(BINARY)}:${process.env["PATH"]}`;
    const inside = shellQuote(`cd ${shellQuote(home)} || exit\n${line}`);
    return shell(`nsenter -t ${node.pid} --net --mount bash -c ${inside}`, {
      env: { HOME: home, PATH, AWS_EC2_METADATA_DISABLED: "true", AWS_MAX_ATTEMPTS: "1" },
    });
  }

  async function ok(line: string, who?: string): Promise<string> {
    const ended = await run(`set -eo pipefail\n${line}`, who);
    expect(ended, ended.stderr).toMatchObject({ status: 0 });
    return ended.stdout;
  }

  beforeAll(async () => {
    folder = await emptyFolder();
    node = Bun.spawn([...UNSHARE, "bash", "-c", MACHINE], {
      cwd: folder.path,
      stdio: ["pipe", "ignore", "ignore"],
    });
    // The secret is written only once the namespaces are ready.
    await eventually(() => Bun.file(`${folder.path}/secret`).exists(), Boolean);
    await eventually(
      () => run("cairn login localhost --name prod --token-file ../secret && cairn s3 mb docs"),
      ({ status }) => status === 0,
      60_000,
    );
  }, 90_000);

  afterAll(async () => {
    await node.stdin.end();
    await node.exited;
    await folder[Symbol.asyncDispose]();
  });

  test("after `cairn env`, a bare aws reaches the cluster in spite of another key's variables", async () => {
    const listed = await ok(`
      export AWS_SESSION_TOKEN=stale AWS_SECURITY_TOKEN=stale AWS_ENDPOINT_URL_S3=http://127.0.0.1:1
      eval "$(cairn env)"
      aws s3 mb s3://fresh
      # This is what an aws before 2.13 sees.
      env -u AWS_ENDPOINT_URL -u AWS_ENDPOINT_URL_S3 aws s3 mb s3://older
      cairn s3 list`);
    expect(listed).toMatch(/docs\n.*fresh\n.*older\n$/);
  }, 60_000);

  test("a colleague who has only the shared file uses aws, rclone and cairn on that bucket alone", async () => {
    await ok("cairn s3 mb closed; cairn s3 bucket share docs --name alice > ../colleague/docs.sh");
    const colleague = (line: string) => `. ./docs.sh; echo text > file\n${line}`;
    const seen = await ok(
      colleague(`
        env -u AWS_ENDPOINT_URL aws s3 cp --quiet file s3://docs/by-aws
        rclone -q copyto file cairn:docs/by-rclone
        cairn s3 cp -q file s3://docs/by-cairn
        cairn s3 delete -q docs/by-cairn
        rclone -q lsf cairn:docs
        cairn s3 get docs/by-aws -
        cairn whoami`),
      "colleague",
    );
    expect(seen).toMatch(/^by-aws\nby-rclone\ntext\n.*grants +docs:rwld\n$/s);
    for (const line of ["list closed", "mb closed", "mb mine", "rb docs", "bucket public docs"])
      expect((await run(colleague(`cairn s3 ${line}`), "colleague")).status, line).toBe(4);
  }, 120_000);

  test("a key from --read-only cannot write", async () => {
    await ok("cairn s3 bucket share docs --read-only > ../colleague/read.sh");
    const line =
      ". ./read.sh; cairn s3 list docs > /dev/null && echo listed; echo x | cairn s3 put - docs/x";
    expect(await run(line, "colleague")).toMatchObject({ status: 4, stdout: "listed\n" });
  }, 60_000);

  test("`whoami` names the login and the token's role, and fails for a revoked token", async () => {
    expect(await ok("cairn whoami")).toMatch(
      /prod \(the current login\).*administrator.*root key/s,
    );
    await ok("cairn token create web --grant kv:web:r > token");
    const asApplication = 'CAIRN_TOKEN=$(grep -o "cairn_web_\\w*" token) cairn whoami';
    expect(await ok(asApplication)).toContain("web, an application's token");
    await ok("cairn token delete web --yes");
    expect(await run(asApplication)).toMatchObject({ status: 4 });
  }, 60_000);

  test("the nightly backup's unit backs up and prunes, holds no secret, and fails without its disk", async () => {
    const name = "cairn-backup-run-my_disk-backups";
    const unit = `/etc/systemd/system/${name}`;
    const schedule = "cairn backup schedule '/run/my disk/backups' --keep-last 1 --at 1:30";
    const state = `cat ${unit}.* /etc/cairn/${name}.*`;
    // The unit's own lines, with no other variable than those of its file.
    const night = `env -i bash -ec "set -a; . /etc/cairn/${name}.env; $(sed -n 's/^ExecStart=://p' ${unit}.service | tr '"' "'")"`;
    const asked = `CAIRN_BACKUP_PASSPHRASE=open-sesame ${schedule}`;
    expect((await run(`mkdir '/run/my disk'; ${asked}`)).stderr).toContain("schedule --init");
    expect(await ok("ls -A '/run/my disk'")).toBe("");
    await ok(`${asked} --init`);
    const first = await ok(state);
    expect(await ok(`systemd-analyze verify ${unit}.timer ${unit}.service 2>&1`)).toBe("");
    expect(await ok(`cat ${unit}.*`)).not.toMatch(/sesame|the-secret/);
    expect(await ok(`stat -c %a /etc/cairn/${name}.*`)).toBe("600\n600\n");
    expect(await ok("cat ../systemctl.log")).toBe(`daemon-reload\nenable --now ${name}.timer\n`);

    await ok(schedule);
    await ok(`${asked} --init`); // a provisioning script runs again
    expect((await run(`CAIRN_BACKUP_PASSPHRASE=wrong ${schedule}`)).stderr).toContain(
      "BACKUP_PASSPHRASE",
    );
    expect(await ok(state)).toBe(first);
    expect(await ok(night)).toMatch(/^backup 2 is in .*\nremoved 1 and kept 1 /);

    await ok("rm -r '/run/my disk/backups'");
    expect([(await run(night)).status, (await run(schedule)).status]).toEqual([3, 3]);
    expect((await run(`${asked} --init`)).stderr).toContain("has a timer, but no repository");
    await ok("cairn backup schedule '/run/my disk/backups' --delete");
    expect(await ok(`ls /etc/systemd/system /etc/cairn | grep ${name}`)).toBe(
      `${name}.passphrase\n`,
    );
  }, 120_000);

  test("a nightly backup to a bucket keeps that bucket's key in its private file", async () => {
    const name = "cairn-backup-s3-vault-cairn";
    await ok(`cairn s3 mb vault; eval "$(cairn env)"
      CAIRN_BACKUP_PASSPHRASE=open-sesame cairn backup schedule s3://vault/cairn --init --keep-last 1 --allow-same-cluster
      test -z "$(grep -F "$AWS_SECRET_ACCESS_KEY" /etc/systemd/system/${name}.*)"`);
    const lines = `sed -n 's/^ExecStart=://p' /etc/systemd/system/${name}.service | tr '"' "'"`;
    const night = `env -i bash -ec "set -a; . /etc/cairn/${name}.env; $(${lines})"`;
    expect(await ok(night)).toMatch(/^backup 2 is in .*\nremoved 1 and kept 1 /);
  }, 120_000);
});
