/** Claims, and pods that write to them and check what they have written. */
import { equal } from "node:assert/strict";
import { $ } from "bun";
import type { KubernetesGuest } from "./bench.ts";
import { released } from "./faults.ts";
import { IMAGE } from "./machine.ts";

const USER = 1_000;
const FURTHER_WRITES = 10;

/**
 * Each round syncs a file, reads it and an older one past the cache, and prints its number and time.
 * The first error ends the pod. A later pod on the same claim first checks every file. It is
 * Perl, since starting programs is slow under emulation.
 */
const WRITER = String.raw`cd /data; exec perl -e '
use Fcntl qw(O_RDONLY O_DIRECT); use IO::Handle; $| = 1; $SIG{TERM} = sub { exit };
sub text { sprintf "%08191d\n", @_ }
$room = ""; vec($room, 16384, 8) = 0; $at = -unpack("q", pack("p", $room)) % 4096;
sub check {
  sysopen(F, $_[0], O_RDONLY | O_DIRECT) && sysread(F, $room, 8192, $at) or die "reading @_: $!";
  substr($room, $at) eq text(@_) or die "@_ is wrong";
}
check(++$n) while -e $n + 2;
while (++$n) {
  open(F, ">$n") && syswrite(F, text($n)) && F->sync or die "writing $n: $!";
  check($n); check(1 + int rand $n);
  open F, "/proc/uptime"; print "$n ", <F> + 0, "\n"; select undef, undef, undef, 0.5;
}'`;

const apply = (bench: KubernetesGuest, object: object): Promise<string> =>
  bench.until(`kubectl apply -f - <<< ${$.escape(JSON.stringify(object))}`);

/** Returns the name of the claim's volume. */
export async function createClaim(
  bench: KubernetesGuest,
  name: string,
  storage: string,
  more: object = {},
): Promise<string> {
  const spec = {
    ...{ storageClassName: "cairn", accessModes: ["ReadWriteOnce"] },
    ...{ resources: { requests: { storage } }, ...more },
  };
  await apply(bench, { apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name }, spec });
  return await bench.until(`kubectl get pvc ${name} -o jsonpath={.spec.volumeName} | grep pvc-`);
}

/** The pod is no root, and has a folder of the claim of its name at /data, or else raw blocks. */
export async function createPod(
  bench: KubernetesGuest,
  name: string,
  script = WRITER,
  isBlock = false,
): Promise<void> {
  const use = isBlock
    ? { volumeDevices: [{ name: "data", devicePath: "/data" }] }
    : { volumeMounts: [{ name: "data", mountPath: "/data", subPath: "files" }] };
  const spec = {
    ...{ hostNetwork: true, restartPolicy: "Never", automountServiceAccountToken: false },
    securityContext: isBlock ? {} : { runAsUser: USER, runAsGroup: USER, fsGroup: USER },
    containers: [{ name, image: `${IMAGE}:1`, command: ["bash", "-ec", script], ...use }],
    volumes: [{ name: "data", persistentVolumeClaim: { claimName: name } }],
  };
  await apply(bench, { apiVersion: "v1", kind: "Pod", metadata: { name }, spec });
}

export const deletePod = (bench: KubernetesGuest, name: string): Promise<string> =>
  bench.host(`kubectl delete pod ${name} --timeout 15m`);

export type Write = { readonly number: number; readonly seconds: number };

/** Waits until the writer has made some more writes, and returns all. Throws if it has ended. */
export async function furtherWrites(bench: KubernetesGuest, name: string): Promise<Write[]> {
  const read = async (): Promise<Write[]> => {
    const log = await bench.until(`kubectl logs ${name}`);
    const phase = await bench.host(`kubectl get pod ${name} -o jsonpath={.status.phase}`);
    equal(["Pending", "Running"].includes(phase), true, `${name}: ${phase}: ${log.slice(-500)}`);
    const rows = [...log.matchAll(/^(\d+) ([\d.]+)$/gm)];
    return rows.map(([, number, seconds]) => ({
      number: Number(number),
      seconds: Number(seconds),
    }));
  };
  const goal = (await read()).length + FURTHER_WRITES;
  await bench.until(`[ $(kubectl logs ${name} | wc -l) -ge ${goal} ] ||
    kubectl get pod ${name} -o jsonpath={.status.phase} | grep -Eq 'Failed|Succeeded'`);
  return await read();
}

/** Runs a fault, and returns the longest time between two of the pod's writes, in seconds. */
export async function pauseOf(
  bench: KubernetesGuest,
  name: string,
  fault: () => Promise<unknown>,
): Promise<string> {
  const from = (await furtherWrites(bench, name)).length;
  await fault();
  const times = (await furtherWrites(bench, name)).slice(from - 1).map(({ seconds }) => seconds);
  return Math.max(...times.slice(1).map((time, at) => time - times[at]!)).toFixed(1);
}

/**
 * Ends a writer, and checks a copy of its volume with e2fsck, which also finds the last write that the
 * pod had reported. Returns the number of that write.
 */
export async function stopAndCheck(
  bench: KubernetesGuest,
  name: string,
  volume: string,
): Promise<number> {
  const { number } = (await furtherWrites(bench, name)).at(-1)!;
  await deletePod(bench, name);
  await released(bench, volume);
  const last = await bench.host(`cairn volume attach ${volume} --socket copy.sock > /dev/null 2>&1 &
    trap 'kill $!; wait' EXIT
    until [ -S copy.sock ]; do kill -0 $!; sleep 0.2; done
    nbdcopy "nbd+unix:///${volume}?socket=copy.sock" copy.img
    e2fsck -fn copy.img >&2
    debugfs -R 'cat files/${number}' copy.img`);
  equal(Number(last), number);
  return number;
}
