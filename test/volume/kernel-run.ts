/**
 * The experiment `volume-kernel`: Linux's own nbd driver and ext4, in a guest under qemu, keep writing
 * through one node while the other two restart in turn. The driver never reconnects.
 */

import { existsSync, readdirSync, readFileSync } from "node:fs";
import { chmod, copyFile, mkdir, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

const MODULES = ["e1000", "nbd", "crc32c_generic", "ext4"];
const GUEST_MS = 300_000;
const FILES_BETWEEN = 20;

/** It writes files until a line arrives on its console, and checks them after a second mount. */
const initOf = (port: string, modules: readonly string[]): string => `#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
${modules.map((path) => `insmod ${path}`).join("\n")}
ip link set eth0 up; ip addr add 10.0.2.15/24 dev eth0
fail() { echo "FAILED: $1"; poweroff -f; }
/sbin/nbd-client -N fs 10.0.2.2 ${port} /dev/nbd0 || fail attach
mount -t ext4 -o errors=panic /dev/nbd0 /mnt || fail mount
(read line < /dev/console; touch /stop) &
n=0
while [ ! -e /stop ]; do
  n=$((n + 1)); head -c $((n * 7919 % 300000 + 1)) /dev/urandom > /file
  cp /file /mnt/$((n % 200)) || fail write
  md5sum < /file > /sums/$((n % 200))
  [ $((n % 3)) = 0 ] && { sync /mnt/$((n % 200)) || fail sync; }
  echo "wrote $n"
done
umount /mnt && mount -t ext4 /dev/nbd0 /mnt || fail remount
for f in $(ls /sums); do md5sum < /mnt/$f | cmp -s - /sums/$f || fail "file $f"; done
umount /mnt; dmesg | grep -iE 'I/O error|EXT4-fs error|aborted' && fail errors
echo "DONE $n"; poweroff -f
`;

/** `root` holds `boot/` and `lib/modules/`: `/`, or an unpacked linux-image package. */
async function buildGuest(dir: string, root: string, port: string): Promise<string[]> {
  const [version] = existsSync(join(root, "lib/modules"))
    ? readdirSync(join(root, "lib/modules"))
    : [];
  if (version === undefined)
    throw new Error(`${root} has no kernel; give an unpacked linux-image package`);
  const tree = join(dir, "guest");
  const put = async (from: string, to = from): Promise<void> => {
    await mkdir(dirname(join(tree, to)), { recursive: true });
    await copyFile(from, join(tree, to));
  };
  await tool("depmod", "-b", root, version);
  const listed = await tool(
    "modprobe",
    "-d",
    root,
    "-S",
    version,
    "-a",
    "--show-depends",
    ...MODULES,
  );
  const modules = [...new Set(listed.match(/\S+\.ko/g))];
  for (const path of modules) await put(path, `/modules/${path.split("/").at(-1)}`);
  const client = Bun.which("nbd-client") ?? "nbd-client";
  await put(client, "/sbin/nbd-client");
  await put(Bun.which("busybox") ?? "busybox", "/bin/busybox");
  for (const library of (await tool("ldd", client)).match(/\/\S+/g) ?? []) await put(library);
  for (const name of ["proc", "sys", "dev", "mnt", "sums"]) await mkdir(join(tree, name));
  const inside = modules.map((path) => `/modules/${path.split("/").at(-1)}`);
  await writeFile(join(tree, "init"), initOf(port, inside));
  await chmod(join(tree, "init"), 0o755);
  await tool("sh", "-c", 'cd "$1" && find . | cpio -o -H newc --quiet > ../initrd', "sh", tree);
  return ["-kernel", join(root, `boot/vmlinuz-${version}`), "-initrd", join(dir, "initrd")];
}

/** Throws if the guest sees an error or a changed file, or if e2fsck finds anything. */
export async function runKernel(root: string, rounds: number): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  const { folder } = cluster.bench;
  const [image, log] = [join(folder, "image"), join(folder, "console")];
  await cluster.create("fs", 256 * MIB, "abc");
  await tool("mkfs.ext4", "-q", "-F", image, "256M");
  await tool("nbdcopy", "--flush", image, cluster.uri("c", "fs"));
  const boot = await buildGuest(folder, root, new URL(cluster.uri("c")).port);
  await using guest = Bun.spawn(
    [
      ...["qemu-system-x86_64", "-accel", "tcg", "-m", "512", "-nographic", "-no-reboot", ...boot],
      ...["-append", "console=ttyS0 quiet panic=-1", "-nic", "user,model=e1000,ipv6=off"],
    ],
    { stdin: "pipe", stdout: Bun.file(log), stderr: "inherit" },
  );
  const printed = (): string => readFileSync(log, "utf8");
  const count = (): number =>
    Number(
      printed()
        .match(/(?<=wrote )\d+/g)
        ?.at(-1) ?? 0,
    );
  const advance = async (): Promise<void> => {
    const goal = count() + FILES_BETWEEN;
    await eventually(() => count() >= goal || guest.exitCode !== null, Boolean, GUEST_MS);
    if (guest.exitCode !== null) throw new Error(`the guest ended:\n${printed().slice(-2_000)}`);
  };
  let ownerCount = 0;
  await advance();
  for (let round = 0; round < rounds; round++) {
    // Every other round kills the nodes instead of stopping them.
    if ((await cluster.whole("fs", "c")).owner === "c") await cluster.moveOwnerAway("fs", "c");
    for (const id of ["a", "b"]) {
      if ((await cluster.whole("fs", "c")).owner === id) ownerCount++;
      await cluster.signal(id, round % 2 === 0 ? "SIGTERM" : "SIGKILL");
      await advance();
      await cluster.start(id);
      await advance();
    }
  }
  guest.stdin.write("\n");
  await guest.exited;
  if (!/DONE \d+/.test(printed())) throw new Error(`the guest failed:\n${printed().slice(-2_000)}`);
  await tool("nbdcopy", cluster.uri("a", "fs"), image);
  const checked = await tool("e2fsck", "-fn", image);
  return [
    `the guest wrote ${count()} files through ${2 * rounds} restarts, ${ownerCount} of them of the owner, without an error`,
    `e2fsck -fn is clean:${checked.trimEnd().split(":").at(-1)}`,
  ];
}
