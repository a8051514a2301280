/** The second half of the experiment `csi-guest`: mishaps that the users of other CSI drivers report. */
import { equal, match, ok } from "node:assert/strict";
import { say } from "../../lab/lab.ts";
import { type KubernetesGuest, NODES } from "./bench.ts";
import { askForSize, growClaim, KILL_PLUGIN, released } from "./faults.ts";
import { createClaim, createPod, deletePod, furtherWrites, stopAndCheck } from "./pods.ts";

const REST = "trap exit TERM; sleep infinity & wait";
const prints = (bench: KubernetesGuest, pod: string, word: string): Promise<string> =>
  bench.until(`kubectl logs ${pod} | grep -x ${word}`);

/** mkfs then waits in the kernel, where no signal ends it, and so its container cannot end either. */
export async function killDuringFormat(bench: KubernetesGuest): Promise<void> {
  const volume = await createClaim(bench, "late", "8Gi");
  await createPod(bench, "late");
  await bench.guest.until(`[ -e /run/cairn-volumes/csi/${volume}.json ]`);
  await bench.guest.run(`until pkill -STOP -x mkfs.ext4; do sleep 0.1; done
kill -STOP $(pgrep -f 'attach ${volume}')
pkill -CONT -x mkfs.ext4
until ps -o stat= -C mkfs.ext4 | grep D; do pgrep -x mkfs.ext4; sleep 1; done
${KILL_PLUGIN}`);
  await furtherWrites(bench, "late");
  say("the plugin was killed in the middle of mkfs, and the pod got its volume");
}

/** A monitoring pod that mounts the machine's root copies the mounts as `unshare` does. */
export async function moveDuringOutage(bench: KubernetesGuest): Promise<void> {
  const volume = await createClaim(bench, "late", "8Gi");
  await bench.guest.run("systemd-run --unit=monitor unshare --mount sleep infinity");
  await bench.kill(...NODES);
  await bench.host("kubectl delete pod late --wait=false");
  await createPod(bench, "db");
  const event = await bench.until("kubectl events --for pod/db | grep 'code = '");
  match(event, /Unavailable/);
  bench.startNodes(...NODES);
  await furtherWrites(bench, "db");
  await released(bench, volume);
  await bench.guest.run("systemctl is-active monitor; systemctl stop monitor");
  say("one volume came and another left after an outage, beside a copy of the machine's mounts");
}

/** Linux refuses to grow a file system that has errors. */
export async function growFullAndDamaged(bench: KubernetesGuest): Promise<void> {
  const volume = await createClaim(bench, "full", "32Mi", { accessModes: ["ReadWriteOncePod"] });
  await createPod(bench, "full", `cat /dev/zero > /data/fill || echo full; ${REST}`);
  await prints(bench, "full", "full");
  const device = `$(basename $(readlink /dev/cairn/${volume}))`;
  await bench.guest.run(`echo test > /sys/fs/ext4/${device}/trigger_fs_error`);
  await askForSize(bench, "full", "128Mi");
  await bench.until("kubectl events --for pod/full | grep 'has errors; restart all pods'");
  await deletePod(bench, "full");
  await createPod(bench, "full");
  await stopAndCheck(bench, "full", volume);
  say("a full file system with errors was checked and grown for the next pod");
}

const RAW_WRITER = `put() { echo $1 | dd of=/data bs=4k seek=$1 conv=sync,fsync oflag=direct status=none; }
put 0; echo written
until [ $(blockdev --getsize64 /data) = 33554432 ]; do sleep 5; done
put 8191; dd if=/data bs=4k skip=8191 iflag=direct status=none | grep -aqx 8191; echo grown
while put 1; do sleep 5; done; echo refused; ${REST}`;

export async function deleteRawBlocks(bench: KubernetesGuest): Promise<void> {
  const volume = await createClaim(bench, "raw", "16Mi", { volumeMode: "Block" });
  await createPod(bench, "raw", RAW_WRITER, true);
  await prints(bench, "raw", "written");
  await growClaim(bench, "raw", "32Mi");
  await prints(bench, "raw", "grown");
  match(await bench.host(`! cairn volume delete ${volume} --yes 2>&1`), /VOLUME_ASSIGNED/);
  const { assignment } = JSON.parse(await bench.host(`cairn volume status ${volume} --json`));
  await bench.host(`cairn volume delete ${volume} --yes --expected ${assignment.attachment}`);
  await prints(bench, "raw", "refused");
  await deletePod(bench, "raw");
  await bench.host(`kubectl delete pvc raw; kubectl wait pv ${volume} --for delete --timeout 15m`);
  await bench.guest.until(`[ ! -e /run/cairn-volumes/csi/${volume}.json ]`);
  equal(await bench.guest.run(`cat /sys/block/nbd*/backend | grep ${volume} || true`), "");
  say("raw blocks grew, and their pod and claim could be deleted after their volume was");
}

const RAW_READER = `get() { dd if=/data of=/dev/null bs=4k count=1 iflag=direct status=none; }
get; echo read
while get; do sleep 5; done; echo refused; ${REST}`;

/** The pod only reads, so no refused write can tell its device that the volume is gone. */
export async function takeFromReader(bench: KubernetesGuest): Promise<void> {
  const volume = await createClaim(bench, "taken", "16Mi", { volumeMode: "Block" });
  await createPod(bench, "taken", RAW_READER, true);
  await prints(bench, "taken", "read");
  const { assignment } = JSON.parse(await bench.host(`cairn volume status ${volume} --json`));
  await bench.host(`cairn volume assign ${volume} none --expected ${assignment.attachment}`);
  await prints(bench, "taken", "refused");
  await deletePod(bench, "taken");
  await createPod(bench, "taken", RAW_READER, true);
  await prints(bench, "taken", "read");
  await deletePod(bench, "taken");
  await released(bench, volume);
  say("a pod whose volume was taken could not read, and the next one got a working device");
}

export async function restartUndrained(bench: KubernetesGuest): Promise<void> {
  const volume = await createClaim(bench, "db", "512Mi");
  const before = (await furtherWrites(bench, "db")).at(-1)!.number;
  const { seconds } = await bench.guest.shutDown();
  await bench.guest.boot();
  await deletePod(bench, "db");
  await createPod(bench, "db");
  const after = (await furtherWrites(bench, "db"))[0]!.number;
  ok(after >= before, `the pod had written ${before} files, and the next began with ${after}`);
  await stopAndCheck(bench, "db", volume);
  say(`the undrained machine took ${seconds} s to shut down, and lost no write`);
}

export async function liveThroughWorstDay(bench: KubernetesGuest): Promise<void> {
  await killDuringFormat(bench);
  await moveDuringOutage(bench);
  await growFullAndDamaged(bench);
  await deleteRawBlocks(bench);
  await takeFromReader(bench);
  await restartUndrained(bench);
}
