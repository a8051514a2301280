/** `cairn node install` on machines without systemd, which are namespaces (machines.sh). */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { shellQuote } from "../../../src/engine/base/text.ts";
import { emptyFolder, shell } from "../../cli/run-cairn.ts";

const UNSHARE = "unshare --net --mount --pid --fork --kill-child --mount-proc";
const canRun =
  ["ip", "jq", "curl", "useradd", "script"].every((tool) => Bun.which(tool) !== null) &&
  Bun.spawnSync([...UNSHARE.split(" "), "true"]).success;

const PEERS = "--peers alpha,beta,gamma";
const SECRET = "alpha/etc/cairn/secret";
const OTHER = "CAIRN_SECRET=another-secret-than-theirs";
const NODE = "--cluster /var/lib/cairn";

/** A command, its exit status and a pattern of its output. A bare command only prepares the next. */
type Step = string | readonly [string, number, RegExp];

const STEPS: readonly Step[] = [
  [`refused alpha ${PEERS} --dry-run`, 0, /^would create the user cairn\n(would .*\n?){5}$/],
  ["refused alpha", 2, /holds no node yet: give --peers/],
  [`refused alpha ${PEERS} --name omega`, 2, /omega, which is not among the peers/],
  ["refused alpha --peers 10.1.1.1,10.1.1.2", 2, /which of the peers 10-1-1-1, 10-1-1-2 it is/],
  [`refused alpha ${PEERS} --s3-buckets A_B`, 2, /A_B/],
  [`refused alpha ${PEERS} --listen 10.1.1.1`, 6, /this machine has no such address/],
  [`CAIRN_SECRET=short refused alpha ${PEERS}`, 2, /16 to 256/],
  // Only the first machine makes a secret, and shows it only on a terminal.
  [`refused beta ${PEERS}`, 2, /makes it on alpha, so begin there/],
  [
    `(umask 077; install_on alpha ${PEERS}) | tee out`,
    0,
    /on beta, gamma:\n {2}sudo cairn node install --peers alpha,beta,gamma\n.*cairn login alpha\n.*console.*\n {2}https:\/\/alpha:7107\/\n/s,
  ],
  [`grep -cf ${SECRET} out alpha/etc/cairn/env`, 1, /^out:0\n.*:0$/],
  [`on alpha "script -qec './cairn node install' /dev/null" | grep -cf ${SECRET}`, 0, /^1$/],
  [
    "on alpha stat -c %U:%a /etc/cairn{,/secret,/env} /var/lib/cairn /usr/local/bin/cairn | xargs",
    0,
    /^root:755 cairn:600 root:600 cairn:700 root:755$/,
  ],
  [`refused alpha ${PEERS}`, 0, /^nothing to change/],
  // Gamma gets a secret of its own, which the next install mends.
  `${OTHER} install_on gamma ${PEERS}`,
  "start alpha",
  [`${OTHER} refused beta ${PEERS}`, 4, /alpha at \S+ has another secret/],
  [`refused delta --peers delta,alpha`, 2, /show \/etc\/cairn\/secret` prints it on alpha/],
  [
    `CAIRN_SECRET=$(< ${SECRET}) refused delta ${PEERS} --name alpha`,
    6,
    /another process has that port/,
  ],
  [
    `cat ${SECRET} | install_on gamma`,
    0,
    /^this node needs .*\nwrite \/etc\/cairn\/secret\ngamma is set up/,
  ],
  [
    `rm out; (eventually grep Secret out; tr '\\n' '\\r' < ${SECRET}) | on beta "script -qfec './cairn node install ${PEERS}' /dev/null" > out`,
    0,
    /^$/,
  ],
  [`grep -cf ${SECRET} out; cmp ${SECRET} beta/etc/cairn/secret`, 0, /^0$/],
  // Gamma stands for an installation from before the console: another install opens no port.
  "sed -i /CAIRN_CONSOLE/d gamma/etc/cairn/env",
  ["refused gamma", 0, /^nothing to change(?!.*--console\n).*has no console/s],
  "install_on beta --console-port 127.0.0.4:7107",
  "start beta; start gamma",
  [`eventually on gamma ./cairn doctor ${NODE}`, 0, /^$/],
  [
    `on zeta "./cairn login alpha < ${SECRET} && ./cairn doctor"`,
    0,
    /\nthe console is at https:\/\/alpha:7107\/\n/,
  ],
  ["on zeta ./cairn status", 0, /\nconsole: https:\/\/alpha:7107\/\n/],
  [
    "on zeta './cairn tls ca > ca.pem; curl -sS --noproxy alpha --cacert ca.pem https://alpha:7107/ca-cert.pem | cmp - ca.pem'",
    0,
    /^$/,
  ],
  // A running node without a console does not hold that port, which beta has taken on gamma's address.
  [`refused gamma --console`, 6, /7107/],
  [`on beta ./cairn kv put motd hello ${NODE}`, 0, /^\d+$/],
  [`grep -lsf ${SECRET} /proc/[0-9]*/{cmdline,environ} *.log | grep .`, 1, /^$/],
  [`refused beta ${PEERS}`, 0, /^nothing to change/],
  ["refused beta --dir /srv/other", 2, /runs in \/var\/lib\/cairn as cairn/],
  ["touch key; chmod 600 key; refused beta --config key", 2, /user cairn cannot read/],
  // A program of another user is on the NBD port, and a restart would shut it out.
  // The node is paused meanwhile, or it would end that connection.
  "kill -STOP $(< beta/var/lib/cairn/lock.node)",
  "setpriv --reuid 54321 bash -c 'exec 3< /dev/tcp/127.0.0.3/7104; echo open; exec sleep 600' > nbd & client=$!; eventually grep open nbd",
  ["refused beta --zone rack-1", 2, /user 54321 is connected.*rack-1 --local-users 54321/s],
  ["refused beta --local-users 54321 --dry-run", 0, /would write \/etc\/cairn\/env/],
  "kill $client; wait $client || true; kill -CONT $(< beta/var/lib/cairn/lock.node)",
  // A later machine first has the directory of another cluster.
  "on delta './cairn node init --dir /var/lib/old --hosts delta --tls off'",
  [
    `refused delta ${PEERS},delta --dir /var/lib/old`,
    5,
    /holds the directory of a node: .* --dir \/var\/lib\/old\/a/,
  ],
  [
    `refused delta ${PEERS},a=delta --dir /var/lib/old/a --secret-file ${SECRET}`,
    5,
    /holds node a, and its cluster has another secret/,
  ],
  [`refused delta ${PEERS},a=delta --dir /var/lib/old/a`, 5, /may belong to another cluster/],
  `install_on delta ${PEERS},delta --secret-file - < ${SECRET}`,
  "start delta",
  [
    `eventually on delta ./cairn kv get motd ${NODE} && eventually on delta ./cairn doctor ${NODE}`,
    0,
    /^$/,
  ],
  // Settings stay until an empty option removes them.
  ["install_on delta --zone 'rack-1' --json | jq -r .run", 0, /--zone rack-1/],
  [
    "install_on delta --zone= && install_on delta --json | jq -r .run",
    0,
    /--zone= (?!.*--zone)[^\n]*$/,
  ],
  [
    "on delta ./cairn node uninstall && ls delta/etc/systemd/system delta/var/lib/cairn",
    0,
    /system:\n\n.*config\.toml/s,
  ],
  ["install_on delta", 0, /^write \/etc\/systemd\/system\/cairn.service\ndelta is set up/],
  // A restore leaves root's files, and the service's user gets them.
  [
    "chown -R 0:0 delta/var/lib/cairn; install_on delta > /dev/null 2>&1; find delta/var/lib/cairn -uid 0",
    0,
    /^$/,
  ],
  // So does a new service, with the node's data disks. Only --user root keeps root.
  "on delta './cairn node uninstall; mkdir -m 700 /var/closed; cp -r /var/lib/cairn /var/closed/a'",
  ["refused delta --dir /var/closed/a", 2, /only root may enter \/var\/closed/],
  "chown -R 0:0 delta/var/lib/cairn; install_on delta --user root",
  ["refused delta", 2, /runs as root.*\n +cairn node install --user root/s],
  ["refused delta --user 0 --dry-run --json | jq -r .user", 0, /^0$/],
  "on delta './cairn node uninstall; mkdir /var/disk; touch /var/disk/.cairn-disk'",
  `printf '[data]\\ndirs = ["/var/disk"]\\n' >> delta/var/lib/cairn/config.toml`,
  [
    "install_on delta --json 2> /dev/null | jq -r .user; find delta/var/{lib/cairn,disk} -uid 0",
    0,
    /^cairn$/,
  ],
  ["echo Nice=5 >> delta/etc/systemd/system/cairn.service; refused delta", 0, /^nothing to change/],
  ["refused delta --zone rack-2", 2, /was edited by hand/],
  // A machine that joins a cluster without TLS gets neither that nor a log token.
  // Its first node is a single one, with a secret and a data disk that only root could use.
  "(umask 077; mkdir eta/etc/cairn eta/var/disk; echo another-secret-than-theirs > eta/etc/cairn/secret)",
  "install_on eta --single --listen 127.0.0.6 --tls off --log-token-file= --data-dirs /var/disk",
  "start eta; eventually on eta ./cairn node probe; eventually [ -e eta/var/disk/.cairn-disk ]",
  ["install_on eta --peers eta,zeta --json | jq -r .run", 0, /^(?!.*--single).*--peers eta,zeta/s],
  [
    `${OTHER} install_on zeta --peers eta,zeta`,
    0,
    /--secret-file \S+ --console\n.*login http:\/\/zeta/s,
  ],
  ["grep TLS zeta/etc/cairn/env || grep LOG_TOKEN zeta/etc/cairn/env", 1, /^$/],
  ["CAIRN_SECRET=not-the-secret-of-eta refused zeta", 4, /eta at http:\S+ has another secret/],
  [
    `install_on zeta --single --tls auto --nbd-port 0.0.0.0:7304 < ${SECRET}`,
    2,
    /0.0.0.0:7304, but NBD has no passwords/,
  ],
  // It becomes a single node instead, with a redirected secret.
  [
    `install_on zeta --single --tls auto --listen 127.0.0.7 --nbd-port 127.0.0.7:7304 < ${SECRET}`,
    0,
    /zeta is set up(?!.*--peers).*--single/s,
  ],
  [`cmp ${SECRET} zeta/etc/cairn/secret`, 0, /^$/],
];

const JOB = "cairn-backup-var-backups";
const SCHEDULE = "./cairn backup schedule /var/backups --keep-last 1 --cluster 127.0.0.7:7102";
const IN_THE_CLEAR = "grep -rlf token -e an-s3-secret -e open-sesame zeta/{etc,var}";
/** The lines of the backup's unit, with no other variable than those of its file. */
const NIGHT = `on zeta "env -i bash -ec 'set -a; . /etc/cairn/${JOB}.env; $(sed -n 's/^ExecStart=://p' zeta/etc/systemd/system/${JOB}.service)'"`;

const SEALING_STEPS: readonly Step[] = [
  // The secrets in /etc/cairn are sealed, and follow a change of the key.
  "echo a-secret-of-this-cluster-0123456789 > token",
  "install_on zeta --single --listen 127.0.0.7 --secret-file token",
  "echo the-first-seal-key-0123456789abcdef > seal-key; chmod 644 seal-key",
  ["refused zeta --seal-key-command '\"cat /proc/sys/kernel/random/uuid\"'", 2, /another key each/],
  `CAIRN_S3_SECRET_KEY=an-s3-secret install_on zeta --s3-access-key app --seal-key-command "'cat $PWD/seal-key'"`,
  'start_zeta() { on zeta "exec $(install_on zeta --json | jq -r .run)" >> zeta.log 2>&1 & eventually on zeta ./cairn status; }',
  "stop_zeta() { kill $(< zeta/var/lib/cairn/lock.node); wait $! || true; }",
  "start_zeta",
  // So are those of a nightly backup. Only that command sees a systemd.
  "mkdir tools; ln -s /bin/true tools/systemctl",
  [
    `CAIRN_TOKEN=$(< token) CAIRN_BACKUP_PASSPHRASE=open-sesame PATH=$PWD/tools:$PATH on zeta 'mkdir -p /run/systemd/system; ${SCHEDULE} --init'`,
    0,
    /keep a copy of what `cairn secret show /,
  ],
  [IN_THE_CLEAR, 1, /^$/],
  [`on zeta ./cairn secret show /etc/cairn/${JOB}.passphrase`, 0, /^open-sesame$/],
  [`on zeta ./cairn secret show /etc/cairn/secret | cmp - token`, 0, /^$/],
  ["on zeta ./cairn secret show /etc/cairn/s3-secret-key", 0, /^an-s3-secret$/],
  [`refused delta --single --secret-file zeta/etc/cairn/secret`, 2, /the given secret is sealed/],
  // A further machine is refused before it stores the secret.
  ["refused eta --peers zeta,eta --secret-file token", 2, /eta lacks a protection .* not sealed/],
  "sed -i '1i the-second-seal-key-0123456789abcdef' seal-key; stop_zeta; start_zeta",
  "sed -i 2d seal-key; stop_zeta; start_zeta",
  [IN_THE_CLEAR, 1, /^$/],
  [NIGHT, 0, /^backup 2 is in .*\nremoved 1 and kept 1 /s],
  [`stat -c %U:%a zeta/etc/cairn/${JOB}.* | xargs`, 0, /^root:600 root:600$/],
  // A passphrase whose key is lost does not hold up the node.
  "echo cairn-sealed:1:00000000:AAAA > zeta/etc/cairn/cairn-backup-former.passphrase",
  [`install_on zeta --seal-key-command= --seal-key-file seal-key`, 0, /zeta is set up/],
  "stop_zeta; start_zeta",
  // The service waits for the disk of its key.
  ["grep -c '^After=.*key.mount' zeta/etc/systemd/system/cairn.service", 0, /^1$/],
  ["on zeta ./cairn node unit --dir /var/lib/cairn | grep -c '^After=.*key.mount'", 0, /^1$/],
  [`install_on zeta --seal-key-file= && cmp token zeta/etc/cairn/secret`, 0, /zeta is set up/],
  [`cat zeta/etc/cairn/${JOB}.* | grep -cf token -e open-sesame`, 0, /^2$/],
  // The timer is now older than the sealing.
  "install_on zeta --seal-key-file seal-key",
  [IN_THE_CLEAR, 1, /^$/],
  // On this overlay, a file has another device number than its folder.
  "mkdir lower top overlay; mount -t tmpfs none lower; mount -t tmpfs none top; mkdir top/{upper,work}",
  "mount -t overlay overlay -o lowerdir=lower,upperdir=top/upper,workdir=top/work,xino=off overlay",
  "CAIRN_SEAL_KEY_FILE=seal-key ./cairn up --data overlay/c --nodes 1 --no-merge --run true",
  ["grep -L cairn-sealed: overlay/c/a/{identity,log.key,cluster.secret} | wc -l", 0, /^0$/],
];

test.skipIf(!canRun).each([
  ["machines become a closed cluster, and a refused install changes nothing", STEPS],
  ["a sealed machine has no secret in the clear", SEALING_STEPS],
])(
  "%s (needs root, iproute2, curl and jq)",
  async (_, steps) => {
    await using folder = await emptyFolder();
    const lines = steps.map((step) =>
      typeof step === "string" ? `{ ${step}; } >&2` : `check ${shellQuote(step[0])}`,
    );
    const machines = readFileSync(join(import.meta.dir, "machines.sh"), "utf8");
    writeFileSync(join(folder.path, "script"), [machines, ...lines].join("\n"));
    const { stdout, stderr, status } = await shell(`PATH=$PATH:/usr/sbin ${UNSHARE} bash script`, {
      folder: folder.path,
    });
    const records = stdout.split("\x1e").slice(1);
    const checks = steps.filter((step) => typeof step !== "string");
    const wrong = checks.flatMap(([line, wanted, pattern], at) => {
      const [got, output = ""] = records[at]?.split("\x1f") ?? [];
      const isRight =
        got === String(wanted) && pattern.test(output) && !output.includes("has changed");
      return isRight ? [] : `${line}\n${got}: ${output}`;
    });
    expect(wrong, stderr).toEqual([]);
    expect(status).toBe(0);
  },
  400_000,
);
