/**
 * The sweep's jobs: each feature through each interface. The lines run in bash, in an empty directory.
 * `load` is `child-load.ts`, and mc knows the side's server as `s`.
 */
import { api, command, prepare, type Suite } from "./steps.ts";

const KEYS = "/registry/pods/";
const times = (count: string, line: string): string => `for i in $(seq ${count}); do ${line}; done`;

/** The peer must be etcd 3.5 or later. An older one refuses a JSON response above 4 MiB. */
const store: Suite = {
  name: "store",
  peer: "etcd",
  size: 8_000,
  unit: "keys",
  steps: [
    api("write keys in transactions", `load fill ${KEYS} $N > first`),
    api("etcdctl get --prefix", `etcdctl get --prefix ${KEYS}`),
    api("etcdctl get --keys-only", `etcdctl get --prefix ${KEYS} --keys-only`),
    api(
      "etcdctl get, newest ten",
      `etcdctl get --prefix ${KEYS} --sort-by MODIFY --order DESCEND --limit 10`,
    ),
    api("etcdctl get, last key", `etcdctl get --prefix ${KEYS} --order DESCEND --limit 1`),
    api("range as JSON", `load list ${KEYS} 0 0`),
    api("range in pages", `load list ${KEYS} 500 0`),
    api("HTTP API: list", `load pages ${KEYS}`, `load list ${KEYS} 0 0`),
    command("kv list", `cairn kv list ${KEYS} --json`, `etcdctl get --prefix ${KEYS} -w json`),
    command(
      "kv list --count",
      `cairn kv list ${KEYS} --count`,
      `etcdctl get --prefix ${KEYS} --limit 1 -w json`,
    ),
    command(
      "kv get --keys-only",
      `cairn kv get ${KEYS} --prefix --keys-only`,
      `etcdctl get --prefix ${KEYS} --keys-only`,
    ),
    command(
      "kv export",
      `cairn kv export ${KEYS} > keys.jsonl`,
      `etcdctl get --prefix ${KEYS} -w json > keys.json`,
    ),
    api("overwrite keys in transactions", `load fill ${KEYS} $N`),
    api("etcdctl get at an old revision", `etcdctl get --prefix ${KEYS} --rev $(cat first)`),
    api("range in pages at an old revision", `load list ${KEYS} 500 $(cat first)`),
    api("a watch replays the history", `load replay ${KEYS} $((2 * N))`),
    api("100 watches resume", "load resume 100"),
    api("100 watches follow puts", "load follow 100 $((N / 20))"),
    api("puts, 16 at a time", "load put $((N / 4))"),
    api("gets, 16 at a time", "load get $((N / 4))"),
    api(
      "HTTP API: puts, one at a time",
      'curl -sf -X PUT -d value "$ADMIN_URL/kv/one/[1-$((N / 20))]"',
      "load put $((N / 20)) 1",
    ),
    api("grant leases", "load grant $((N / 10))"),
    api("etcdctl lease list", "etcdctl lease list"),
    prepare("load fill /leased/ $N lease > lease"),
    api("revoke a lease with many keys", "etcdctl lease revoke $(cat lease)"),
    command(
      "kv delete --prefix",
      `cairn kv delete --prefix ${KEYS} --yes`,
      `etcdctl del --prefix ${KEYS}`,
    ),
    command("kv import", "cairn kv import keys.jsonl", `load fill ${KEYS} $N`),
    // These are one job, since Cairn erases during the second what etcd erases during the first.
    api(
      "etcdctl compact and defrag",
      "etcdctl compact --physical $(load fill /last/ 1); etcdctl defrag",
    ),
    command("debug store check", "cairn debug store check a"),
    command(
      "ten times kv put",
      times("10", "cairn kv put motd $i"),
      times("10", "etcdctl put motd $i"),
    ),
    command("ten times kv get", times("10", "cairn kv get motd"), times("10", "etcdctl get motd")),
    command("status", "cairn status"),
    command("doctor", "cairn doctor || true"),
  ],
};

const smallObjects: Suite = {
  name: "files",
  peer: "minio",
  size: 400,
  unit: "files of up to 40 KB",
  steps: [
    prepare("load files tree $N 40000; mc mb s/one s/two s/old; mc version enable s/old"),
    command("s3 sync, up", "cairn s3 sync tree s3://one/t", "mc mirror tree s/one/t"),
    command("s3 sync, unchanged", "cairn s3 sync tree s3://one/t", "mc mirror tree s/one/t"),
    command("s3 sync, down", "cairn s3 sync s3://one/t down", "mc mirror s/one/t down"),
    command(
      "s3 sync, down and unchanged",
      "cairn s3 sync s3://one/t down",
      "mc mirror s/one/t down",
    ),
    command("s3 list", "cairn s3 list one", "mc ls -r s/one"),
    command("s3 du", "cairn s3 du one/t/", "mc du s/one/t/"),
    command(
      "s3 cp between buckets",
      "cairn s3 cp -r s3://one/t s3://two/t",
      "mc cp -r s/one/t/ s/two/t/",
    ),
    command("s3 mv", "cairn s3 mv -r s3://two/t s3://two/u", "mc mv -r s/two/t/ s/two/u/"),
    command("s3 delete", "cairn s3 delete -r two/u --yes", "mc rm -r --force s/two/u/"),
    api("mc mirror into a versioned bucket", "mc mirror tree s/old"),
    api("mc mirror, down", "mc mirror s/old again"),
    api("mc ls", "mc ls -r s/old"),
    api("mc find --metadata", "mc find s/old --metadata 'content-type=.*'"),
    api("mc stat", "mc stat -r s/old/d1/"),
    api("mc tag set", "mc tag set -r s/old/d1/ team=red"),
    api("mc rm, with delete markers", "mc rm -r --force s/old"),
    api("mc ls --versions", "mc ls -r --versions s/old"),
    api("mc rm --versions", "mc rm -r --force --versions s/old"),
    prepare("mc mirror tree s/old; mc mirror --overwrite again s/old"),
    command("s3 access", "cairn s3 access old"),
    command(
      "s3 bucket delete --versions",
      "cairn s3 bucket delete old --versions --yes",
      "mc rb --force s/old",
    ),
    command("s3 scrub", "cairn s3 scrub"),
    command("s3 gc", "cairn s3 gc --grace 0 --yes"),
    prepare("cairn s3 mb ledger; cairn s3 bucket audit ledger --yes", null),
    command("s3 sync into an audited bucket", "cairn s3 sync tree s3://ledger"),
    command("s3 audit --deep", 'cairn s3 audit ledger --vkey "$LOG_VKEY" --deep'),
    command("s3 history", "cairn s3 history ledger"),
  ],
};

const largeObjects: Suite = {
  name: "objects",
  peer: "minio",
  size: 48,
  unit: "MiB",
  steps: [
    prepare("head -c $((N << 20)) /dev/urandom > large; mc mb s/one"),
    command("s3 put", "cairn s3 put large one/a", "mc cp large s/one/a"),
    command(
      "s3 put from a pipe",
      "cat large | cairn s3 put - one/b",
      "cat large | mc pipe s/one/b",
    ),
    command("s3 get", "cairn s3 get one/a copy", "mc cp s/one/a copy"),
    command("s3 get to a pipe", "cairn s3 get one/a - | wc -c", "mc cat s/one/a | wc -c"),
    command("s3 cp in the store", "cairn s3 cp s3://one/a s3://one/c", "mc cp s/one/a s/one/c"),
    prepare(
      "mkdir dir; mv copy dir; sleep 3; cairn s3 sync dir s3://one/dir",
      "mkdir dir; mv copy dir; mc mirror dir s/one/dir",
    ),
    command("s3 sync, unchanged", "cairn s3 sync dir s3://one/dir", "mc mirror dir s/one/dir"),
    api("mc cp, up", "mc cp large s/one/d"),
    api("mc cp in one request", "mc cp --disable-multipart large s/one/e"),
    api("mc cat", "mc cat s/one/d | wc -c"),
    command("s3 put, encrypted", "cairn s3 cp large s3://one/f --sse AES256"),
    command("s3 scrub", "cairn s3 scrub"),
  ],
};

const fio = (job: string): string =>
  `fio --name=sweep --ioengine=nbd --uri=$DISK --size=\${N}m ${job}`;

const volumes: Suite = {
  name: "volumes",
  peer: "nbdkit",
  size: 48,
  unit: "MiB",
  steps: [
    prepare("head -c $((N << 20)) /dev/urandom > image"),
    api("nbdcopy, in", "nbdcopy --flush image $DISK"),
    api("nbdcopy, out", "nbdcopy $DISK copy"),
    api("qemu-img convert, in", "qemu-img convert -n -O raw image $DISK"),
    api("qemu-img compare", "qemu-img compare image $DISK"),
    api("nbdinfo --map", "nbdinfo --map $DISK"),
    api("random writes of 16 KiB", fio("--rw=randwrite --bs=16k --iodepth=8 --end_fsync=1")),
    api("random reads of 64 KiB", fio("--rw=randread --bs=64k --iodepth=4")),
    api("flushed writes of 8 KiB", fio("--rw=randwrite --bs=8k --fsync=1 --number_ios=$((N * 8))")),
    api(
      "unaligned writes of 512 bytes",
      fio("--rw=write --bs=512 --iodepth=8 --number_ios=$((N * 64))"),
    ),
    command("volume verify --deep", "cairn volume verify disk --deep"),
    command("volume snapshot create", "cairn volume snapshot create disk first"),
    command(
      "volume clone and flatten",
      "cairn volume clone disk:first twin; cairn volume flatten twin",
    ),
    api("nbdcopy over a snapshot", "nbdcopy --flush image $DISK", null),
    command("volume snapshot delete", "cairn volume snapshot delete disk:first --yes"),
    api("trim everything", 'qemu-io -f raw -c "discard 0 $((N << 20))" -c flush $DISK'),
  ],
};

const log: Suite = {
  name: "log",
  peer: null,
  size: 10_000,
  unit: "entries",
  steps: [
    command(
      "log add --lines",
      "seq -f 'release %g' $N | cairn log add --lines - --wait signed > receipts.jsonl",
    ),
    command("log verify", "cairn log verify"),
    command(
      "log verify, of receipts",
      'cairn log verify receipts.jsonl --in "$LOG_URL" --vkey "$LOG_VKEY"',
    ),
    command("log tail", "cairn log tail --from 0 --text"),
    command("log proof", "printf 'release 7' > entry; cairn log proof entry"),
    command("log diff", "cairn log diff 0 $N --text"),
    command("log publish", "cairn log publish dir:public"),
    command("log scrub", "cairn log scrub"),
    api("POST, 16 at a time", "load add $((N / 10))", null),
    api(
      "GET of the tiles",
      'curl -sf "$LOG_URL/tile/entries/[000-$(printf %03d $((N / 256 - 1)))]"',
      null,
    ),
  ],
};

const backups: Suite = {
  name: "backups",
  peer: "restic",
  size: 60,
  unit: "files of up to 2 MB",
  steps: [
    prepare(
      "load files tree $N 2000000; cairn s3 mb one; cairn s3 sync tree s3://one",
      "load files tree $N 2000000",
    ),
    command(
      "backup create",
      "cairn backup create repository --init",
      "restic init; restic backup tree",
    ),
    command("backup create, unchanged", "cairn backup create repository", "restic backup tree"),
    command("backup list", "cairn backup list repository", "restic snapshots"),
    command("backup verify", "cairn backup verify repository", "restic check --read-data"),
    command(
      "backup restore",
      "cairn backup restore repository --dir restored",
      "restic restore latest --target restored",
    ),
    command(
      "backup restore, to one node",
      "cairn backup restore repository --dir alone --nodes 1",
      "restic restore latest --target alone",
    ),
    command(
      "backup prune",
      "cairn backup prune repository --keep-last 1 --yes",
      "restic forget --keep-last 1 --prune",
    ),
  ],
};

/** Types a line `$N` times, with its number for `&`, and then the last lines. */
const typed = (fixture: string, line: string, last = ""): string =>
  `{ seq $N | sed 's|.*|${line}|'; echo '${last}'; } | cairn repl ${fixture}`;

const repl: Suite = {
  name: "repl",
  peer: null,
  size: 40,
  unit: "lines",
  steps: [
    command("puts", typed("paxos-three", "kv put k& v")),
    command("puts, then why", typed("paxos-three", "kv put k& v", "why")),
    command("puts, each undone", typed("paxos-three", "kv put k& v; kv put j& v\\nundo")),
    command("puts, then a diagram", typed("paxos-three", "kv put k& v", "diagram run.html")),
    command("log adds and merges", typed("merge-three", "log add text=&; merge fetch")),
    command("volume writes", typed("volume-three", "write v fill=aa")),
    command("S3 puts", typed("table-four", "put k& 9000")),
    command("seconds of whole nodes", typed("node-three", "run 1s")),
  ],
};

export const SUITES: readonly Suite[] = [
  store,
  smallObjects,
  largeObjects,
  volumes,
  log,
  backups,
  repl,
];
