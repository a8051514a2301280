/** Real restores keep TLS, the clients' authority, and the end of access that a later backup knows. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";
import { PASSPHRASE, quickRepository } from "./backups.ts";

setDefaultTimeout(180_000);
const lacksTools = ["openssl", "curl"].some((tool) => Bun.which(tool) === null);

/** A folder with the repository `backups`. `run` returns the output of a line that must succeed. */
async function openBench() {
  const folder = await emptyFolder();
  await quickRepository(`${folder.path}/backups`);
  const attempt = (line: string, env = {}) =>
    shell(`set -e; ${line}`, {
      folder: folder.path,
      env: { CAIRN_BACKUP_PASSPHRASE: PASSPHRASE, ...env },
    });
  const run = async (line: string, env = {}): Promise<string> => {
    const ended = await attempt(line, env);
    expect(ended).toMatchObject({ status: 0 });
    return ended.stdout;
  };
  const inCluster = (data: string, script: string, env = {}): Promise<string> =>
    run(`cairn up --data ${data} --nodes 1 --run "set -e; $SCRIPT"`, { ...env, SCRIPT: script });
  return { ...folder, attempt, run, inCluster };
}

const statusOf = (path: string, options = ""): string =>
  `curl -s -o /dev/null -w '%{http_code} ' ${options} "$AWS_ENDPOINT_URL/${path}" || true`;

test.skipIf(lacksTools)(
  "a bucket that was closed later stays closed, alone or in a cluster (curl)",
  async () => {
    await using bench = await openBench();
    const only = "cairn backup restore backups 1 --only bucket:payroll";
    const [payroll, site] = [statusOf("payroll/a"), statusOf("site/a")];
    const alone = await bench.inCluster(
      "old",
      `{
      for name in payroll site; do
        cairn s3 bucket create $name; echo text | cairn s3 put - $name/a; cairn s3 bucket public $name --yes
      done
      cairn backup create backups; cairn s3 bucket private payroll; cairn backup create backups
      cairn s3 delete payroll/a; cairn s3 bucket delete payroll --yes; ${only}
    } >&2; ${payroll}`,
    );
    expect(alone).toBe("403 ");
    const restore = async (words: string) =>
      JSON.parse(await bench.run(`cairn backup restore backups 1 --nodes 1 --json ${words}`));
    expect(await restore("--dir closed")).toMatchObject({
      endedAccess: [{ what: "bucket payroll", backup: 2 }],
    });
    expect(await bench.inCluster("closed", `${payroll}; ${site}`)).toBe("403 200 ");
    expect(await restore("--dir open --reopen-access")).toMatchObject({ endedAccess: [] });
    expect(await bench.inCluster("open", `${payroll}; ${site}`)).toBe("200 200 ");
  },
);

test.skipIf(lacksTools)(
  "TLS and the clients' authority come back, or no node starts (openssl, curl)",
  async () => {
    await using bench = await openBench();
    await bench.inCluster(
      "old",
      "cairn s3 bucket create site; echo text | cairn s3 put - site/a; cairn s3 bucket public site --yes",
    );
    await bench.run(`
    new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    $new -subj /CN=authority -keyout ca.key -out ca.crt
    $new -subj /CN=node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key \\
      -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
    printf '[tls]\\ncert = "%s"\\nkey = "%s"\\nca = "%s"\\nclientCa = "%s"\\n' \\
      $PWD/node.crt $PWD/node.key $PWD/ca.crt $PWD/ca.crt >> old/a/config.toml`);
    await bench.inCluster("old", "cairn backup create backups");
    await bench.run("mkdir away; mv ca.crt node.crt node.key away");

    const [port] = await findFreePorts(7);
    await bench.run(`cairn backup restore backups --dir real --peers a=127.0.0.1:${port}`);
    const emptied = "CAIRN_TLS_CERT= CAIRN_TLS_KEY= CAIRN_TLS_CA= CAIRN_TLS_CLIENT_CA=";
    for (const variables of ["", emptied, emptied])
      expect(
        await bench.attempt(`${variables} timeout 20 cairn node run --dir real/a`),
      ).toMatchObject({
        status: 2,
        stderr: expect.stringMatching(/tls\.cert .*node\.crt cannot be read/),
      });
    await bench.run(
      `printf '[tls]\\ncert = ""\\nkey = ""\\nca = ""\\nclientCa = ""\\n' > chart.toml`,
    );
    expect(
      await bench.attempt("timeout 20 cairn node run --dir real/a --config chart.toml"),
    ).toMatchObject({ status: 2, stderr: expect.stringContaining("it has no TLS") });

    await bench.run("cairn backup restore backups --dir trial --nodes 3");
    const trust = "--cacert trial/a/tls-auto/ca-cert.pem";
    const shown = `${trust} --cert away/node.crt --key away/node.key`;
    const script = `${statusOf("site/a", trust)}; ${statusOf("site/a", shown)}`;
    expect(await bench.run('cairn up --data trial --run "$SCRIPT"', { SCRIPT: script })).toBe(
      "000 200 ",
    );
    expect(await bench.run("ls trial/a")).not.toContain("not-started");
  },
);

test("an older backup comes back with the newest secret and authority", async () => {
  await using bench = await openBench();
  await bench.inCluster("old", "true");
  await bench.run("printf '[tls]\\nauto = true\\n' >> old/a/config.toml");
  const list = (key: string): string =>
    `CAIRN_S3_KEY=$(cat ${key}) cairn s3 bucket list >&2 && echo works || echo refused`;
  await bench.inCluster(
    "old",
    `root=$AWS_ACCESS_KEY_ID; echo $root:$AWS_SECRET_ACCESS_KEY > old.key
    cairn s3 bucket create docs; echo text | cairn s3 put - docs/a
    cairn s3 key create --access-key job --secret-key a-long-secret --parent $root
    echo job:a-long-secret > job.key
    cairn backup create backups
    cairn secret rotate --yes; cairn s3 key update --enable job; cairn s3 key delete $root --yes
    cairn tls rotate; cairn backup create backups; cairn tls rotate --finish --yes
    cairn tls ca > new.pem; cairn backup create backups
    cairn env | sed -n 's/^export AWS_.*ACCESS_KEY.*=//p' | paste -sd: > new.key`,
  );
  const restored = JSON.parse(await bench.run("cairn backup restore backups 1 --dir new --json"));
  expect(restored.endedAccess).toMatchObject([
    { what: "TLS authority", backup: 3 },
    { what: "cluster secret", backup: 3 },
    { what: expect.stringContaining("root key"), effect: "stays revoked" },
  ]);
  const script = `cairn tls ca | cmp - new.pem; ${list("new.key")}
    cairn s3 get docs/a -; ${list("old.key")}; ${list("job.key")}`;
  expect(await bench.run('cairn up --data new --run "set -e; $SCRIPT"', { SCRIPT: script })).toBe(
    "works\ntext\nrefused\nworks\n",
  );
});
