/**
 * A Debian guest that has mounted the exclusive volume `db` at /srv/db by the manual's steps. The three
 * nodes run on the host. The experiment `volume-resume` uses it, and so can any script that Bun runs.
 */
import { BINARY } from "../cli/run-cairn.ts";
import { DebianGuest } from "./debian-guest.ts";
import { MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

/** The option with which a command in the guest reaches these nodes of the host. */
export const guestNodes = (cluster: VolumeCluster, ids = cluster.ids): string =>
  `--nodes ${ids.map((id) => cluster.uri(id).replace("127.0.0.1", "10.0.2.2"))}`;

/** The steps of "Mount a file system" in docs/volumes.md. */
export const mountScript = (name: string, where: string, cairn = "cairn"): string =>
  `${cairn} volume attach ${name} ${where} &
until [ -e /dev/cairn/${name} ]; do kill -0 $!; sleep 1; done
mkfs.ext4 -q /dev/cairn/${name}
kill $!; wait
${cairn} volume attach ${name} ${where} --units /srv/${name} | sh`;

export type MountedGuest = AsyncDisposable & {
  readonly cluster: VolumeCluster;
  readonly guest: DebianGuest;
};

/** `root` keeps the guest's download. `programs` are further files for the guest, by their paths there. */
export async function openMountedGuest(
  root?: string,
  programs: Record<string, string> = {},
): Promise<MountedGuest> {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await VolumeCluster.open());
  const guest = stack.use(new DebianGuest(cluster.bench.folder, root));
  await cluster.create("db", 512 * MIB, "abc", { exclusive: true });
  await guest.install({ "usr/local/bin/cairn": BINARY, ...programs });
  await guest.boot();
  await guest.run(mountScript("db", guestNodes(cluster)));
  // udev may still have probed the first device when that was disconnected.
  await guest.run("dmesg --clear");
  const kept = stack.move();
  return { cluster, guest, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}
