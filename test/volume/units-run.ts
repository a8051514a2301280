/**
 * The experiment `volume-units`: the units of `volume attach --units` under real systemd, with services
 * that write all the time. The volume `far` is on the host's cluster, and `own` on the guest's own node.
 */
import { doesNotMatch, match } from "node:assert/strict";
import { say } from "../lab/lab.ts";
import { DebianGuest } from "./debian-guest.ts";
import { guestNodes, mountScript } from "./mounted-guest.ts";
import { MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

/** It keeps its file open, and takes a while to stop. What it has synced is also in /opt. */
const WRITER = `cat > /opt/writer <<'END'
set -e
exec 3>> $1
trap 'sleep $2; echo stopped >&3; exit' TERM
while :; do date +%s%N | tee /opt/$3.new >&3; sync $1; mv /opt/$3.new /opt/$3; sleep 1; done
END`;

/** These are the three ways in which a service can be ordered against a mount. */
const SERVICES = {
  required: { dir: "/srv/far", order: "RequiresMountsFor=/srv/far", stopSeconds: 10 },
  after: { dir: "/srv/far", order: "After=remote-fs.target", stopSeconds: 13 },
  unordered: { dir: "/srv/own", order: "", stopSeconds: 25 },
};
type Service = keyof typeof SERVICES;
const ALL = Object.keys(SERVICES) as Service[];
const fileOf = (name: Service): string => `${SERVICES[name].dir}/${name}`;

const serviceScript = (name: Service): string => `cat > /etc/systemd/system/${name}.service <<'END'
[Unit]
${SERVICES[name].order}
[Service]
ExecStart=sh /opt/writer ${fileOf(name)} ${SERVICES[name].stopSeconds} ${name}
KillMode=mixed
Restart=on-failure
RestartSec=5
[Install]
WantedBy=multi-user.target
END
systemctl enable --no-reload --now ${name}`;

/** The merge's processes would take most of the emulated CPU. */
const OWN_NODE = `mkdir /var/lib/cairn; echo CAIRN_SINGLE=1 > /etc/cairn.env
cairn node unit --dir /var/lib/cairn --user root --env-file /etc/cairn.env > /etc/systemd/system/cairn.service
sed -i 's/ node run / node run --no-merge /' /etc/systemd/system/cairn.service
systemctl enable --no-reload --now cairn
cairn volume create own --size 64M --exclusive --cluster /var/lib/cairn --timeout 2m`;

const KILL = "systemctl kill --kill-whom=main --signal=KILL cairn-volume-far";
const IS_FAILED = "systemctl --failed | grep cairn-volume-far";
/** It lies after the file system, and is more than `attach` takes in an outage. So the kernel's socket fills up. */
const LARGE_WRITE = "dd if=/dev/zero of=/dev/cairn/far bs=32M seek=2 count=1 oflag=direct";
const IN_FLIGHT = "/sys/block/$(basename $(readlink /dev/cairn/far))/inflight";
const PF_MEMALLOC_NOIO = 0x8_0000;

/** Waits until each service has synced a new line, and checks that the bare directories are empty. */
async function mustWrite(guest: DebianGuest, names = ALL): Promise<void> {
  for (const name of names) {
    await guest.run(`rm -f /opt/${name}`);
    await guest.until(`grep -qsxf /opt/${name} ${fileOf(name)}`);
  }
  await guest.run(`unshare -m sh -c 'mount --bind / /mnt && ! find /mnt/srv -type f | grep .'`);
}

async function reboot(guest: DebianGuest): Promise<void> {
  const { seconds, log } = await guest.shutDown();
  match(log, /Failed unmounting.*own/);
  doesNotMatch(log, /Failed unmounting.*far|I\/O error|VOLUME_WRITES_LOST/);
  await guest.boot();
  await mustWrite(guest);
  for (const name of ALL) await guest.run(`grep -x stopped ${fileOf(name)}`);
  doesNotMatch(await guest.run("dmesg | grep nbd"), /recovery/);
  doesNotMatch(await guest.run("journalctl -b -u after -u required | cat"), /Failed/);
  say(
    `a shutdown with busy services took ${seconds} s, and their last writes are there after the boot`,
  );
}

async function killAttach(guest: DebianGuest, cluster: VolumeCluster): Promise<void> {
  await cluster.kill(...cluster.ids);
  await guest.until("find /opt/required ! -newermt '5 seconds ago' | grep -q .");
  await guest.run(KILL);
  await cluster.startAll();
  await mustWrite(guest);
  doesNotMatch(await guest.run("dmesg"), /I\/O error/);
  say("after a kill amid an outage, the services went on without an error");
  await guest.run("nbd-client -d $(readlink /dev/cairn/far)");
  await guest.until(IS_FAILED);
  await guest.run("systemctl stop after; systemctl restart /srv/far; systemctl start after");
  await mustWrite(guest);
  say("a disconnected device showed as a failed unit");
}

async function loseCluster(guest: DebianGuest, cluster: VolumeCluster): Promise<void> {
  await guest.run("systemd-run -p KillMode=none sh -c 'cd /srv/own && exec sleep 1d'");
  await guest.run("cp /opt/required /opt/synced");
  await cluster.run("volume", "resize", "far", "96M");
  await guest.until(`[ $(blockdev --getsize64 /dev/cairn/far) = ${96 * MIB} ]`);
  // udev probes the grown device. In an outage its read would hold a lock that `dd` needs.
  await guest.run("udevadm settle");
  await cluster.kill(...cluster.ids);
  await guest.run(`systemd-run -p KillMode=none ${LARGE_WRITE}`);
  await guest.until(`[ $(awk '{ print $2 }' ${IN_FLIGHT}) -gt 16 ]`);
  const { seconds, log } = await guest.shutDown();
  doesNotMatch(log, /Processes still around/);
  match(log, /no node serves the volume/);
  match(log, /the device is in use/);
  say(
    `a shutdown took ${seconds} s without the cluster, amid a large write, and with a stray process on the other mount`,
  );
  await guest.boot();
  await guest.until("journalctl -b -u after | grep 'Operation not permitted'");
  await cluster.startAll();
  await mustWrite(guest);
  await guest.run("grep -xf /opt/synced /srv/far/required");
  say("a boot without the cluster allowed logins, and the services wrote once it was back");
}

export async function runUnits(root: string | undefined): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  await using guest = new DebianGuest(cluster.bench.folder, root);
  await cluster.create("far", 64 * MIB, "abc", { exclusive: true });
  await guest.install();
  await guest.boot();
  await guest.run(mountScript("far", guestNodes(cluster)));
  await guest.run(OWN_NODE);
  await guest.run(mountScript("own", "--cluster /var/lib/cairn"));
  await guest.run(WRITER);
  for (const name of ALL) await guest.run(serviceScript(name));
  await guest.run("systemctl add-wants --no-reload /srv/far required");
  await mustWrite(guest);
  const flags = "cut -d ' ' -f 9 /proc/$(systemctl show -P MainPID cairn-volume-far)/stat";
  await guest.run(`[ $(($(${flags}) & ${PF_MEMALLOC_NOIO})) != 0 ]`);
  say("both volumes are mounted");
  await reboot(guest);
  await killAttach(guest, cluster);
  await loseCluster(guest, cluster);
  await cluster.run("volume", "delete", "far", "--yes");
  await guest.until(IS_FAILED);
  say("a deleted volume showed as a failed unit");
  say(`a shutdown with that dead mount took ${(await guest.shutDown()).seconds} s`);
  return ["nothing was written into a bare directory, and no synced line was lost"];
}
