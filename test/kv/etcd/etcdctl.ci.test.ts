/** etcd's own command-line client against the compiled binary. */
import { expect, test } from "bun:test";
import { emptyFolder, shell } from "../../cli/run-cairn.ts";

const SCRIPT = `
set -e; export ETCDCTL_API=3
etcdctl put a 1; etcdctl get a; cairn kv get a; echo
printf 'value("a") = "1"\\n\\nput b 2\\ndel a\\n\\n\\n' | etcdctl txn | head -1
etcdctl get a --rev 2 --print-value-only
etcdctl watch '' --prefix --rev 3 > watched & watcher=$!
until grep -q DELETE watched; do sleep 0.1; done; kill $watcher; tr '\\n' ' ' < watched; echo
lease=$(etcdctl lease grant 60 | cut -d' ' -f2); etcdctl put c 3 --lease $lease
etcdctl lease keep-alive --once $lease | cut -d' ' -f3-; etcdctl lease revoke $lease > /dev/null; etcdctl get c
for n in 1 2 3; do etcdctl lock L -- sh -c 'mkdir held && sleep 0.1 && rmdir held && echo alone' & holders+=($!); done
wait "\${holders[@]}"
etcdctl elect E first > elected & leader=$!
until grep -q first elected; do sleep 0.1; done; kill $leader; wait $leader || true
etcdctl del b; etcdctl compact 3; etcdctl get a --rev 2 2>&1 | tail -1
etcdctl member list | wc -l; etcdctl endpoint status | grep -c ', true, false,'; etcdctl endpoint health 2>&1 | grep -c 'is healthy'
etcdctl put saved old > /dev/null
etcdctl endpoint hashkv | cut -d' ' -f2 | uniq -c | awk '{ print $1 }'; etcdctl defrag --command-timeout 2m | grep -c Finished; etcdctl alarm disarm
ETCDCTL_ENDPOINTS=\${ETCDCTL_ENDPOINTS%%,*} etcdctl snapshot save file > /dev/null
etcdctl snapshot status file | wc -l; etcdctl snapshot restore file --data-dir restored; ls restored
etcdctl put saved new > /dev/null; cairn kv import --from-snapshot file --yes > /dev/null; cairn kv get saved; echo
`;

test.skipIf(Bun.which("etcdctl") === null)(
  "etcdctl reads, writes, watches, locks, elects and saves a snapshot (needs etcdctl)",
  async () => {
    await using folder = await emptyFolder();
    await Bun.write(`${folder.path}/script`, SCRIPT);
    const ran = await shell("cairn up --data c --no-merge --run 'bash script'", {
      folder: folder.path,
    });
    expect(ran.stdout.split("\n"), ran.stderr).toEqual([
      ...[
        "OK",
        "a",
        "1",
        "1",
        "SUCCESS",
        "1",
        "PUT b 2 DELETE a  ",
        "OK",
        "keepalived with TTL(60)",
      ],
      ...["alone", "alone", "alone", "1", "compacted revision 3"],
      ...["Error: etcdserver: mvcc: required revision has been compacted", "3", "1", "3"],
      ...["3", "3", "1", "member", "old", ""],
    ]);
  },
  90_000,
);
