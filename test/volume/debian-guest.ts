/** Debian 12 with systemd and the compiled binary, emulated by qemu. The host's loopback is its 10.0.2.2. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { SHORT_RUN_SETTINGS } from "../../scripts/tests/runtime.ts";
import { BINARY } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { tool } from "./volume-cluster.ts";

const PACKAGES = "systemd-sysv,udev,dbus,kmod,e2fsprogs,mount,libstdc++6,linux-image-cloud-amd64";
/** Compiling and collecting are very slow under emulation. */
const SETTINGS = Object.entries(SHORT_RUN_SETTINGS).map((each) => each.join("="));
const GUEST_MS = 400_000;

/** A shell on the second serial port starts when logins are allowed. */
const FILES = {
  "etc/hostname": "guest\n",
  "etc/systemd/system.conf": `[Manager]\nDefaultEnvironment=${SETTINGS.join(" ")}\n`,
  "etc/systemd/network/host.network": "[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\n",
  "etc/systemd/system/shell.service": `[Unit]
After=systemd-user-sessions.service
[Service]
ExecStart=sh -c 'exec <> /dev/ttyS1 >&0 2>&0; stty raw -echo; echo status=0; cat | sh'
[Install]
WantedBy=multi-user.target
`,
};

const NETWORK = `ip link set lo up && ip tuntap add tap0 mode tap && ip address add 10.0.2.2/24 dev tap0 &&
ip link set tap0 up && echo ready && exec cat`;

/** Makes a network namespace in which the host is 10.0.2.2, and returns the command that enters it. */
export async function openGuestNetwork(stack: AsyncDisposableStack): Promise<string[]> {
  const holder = stack.use(Bun.spawn(["unshare", "--net", "sh", "-c", NETWORK], { stdin: "pipe" }));
  if ((await holder.stdout.getReader().read()).done) throw new Error("cannot make a network");
  return ["nsenter", `--target=${holder.pid}`, "--net"];
}

type Extras = {
  readonly packages: string;
  /** Changes the guest's files, which are in this folder, before its first boot. */
  prepare?(folder: string): Promise<void>;
};

export class DebianGuest {
  private readonly folder: string;
  private readonly root: string;
  private readonly namespace: readonly string[];
  private qemu: Bun.Subprocess<"pipe"> | null = null;

  /**
   * The system is downloaded into `root`, unless that exists. `namespace` is a command that enters a
   * network namespace, whose `tap0` then leads to the guest at 10.0.2.15.
   */
  constructor(folder: string, root = join(folder, "root"), namespace: readonly string[] = []) {
    this.namespace = namespace;
    this.folder = folder;
    this.root = root;
  }

  /** `programs` are the files to copy, by their paths in the guest. */
  async install(
    programs: Record<string, string> = { "usr/local/bin/cairn": BINARY },
    { packages, prepare }: Extras = { packages: "nbd-client,postgresql-15" },
  ): Promise<void> {
    const { root } = this;
    const include = `--include=${PACKAGES},${packages}`;
    if (!existsSync(root))
      await tool("mmdebstrap", "--variant=essential", include, "bookworm", root);
    const copy = this.path("copy");
    await tool("cp", "-a", root, copy);
    for (const [path, text] of Object.entries(FILES)) writeFileSync(join(copy, path), text);
    for (const [path, from] of Object.entries(programs))
      await tool("install", from, join(copy, path));
    await tool("chroot", copy, "systemctl", "enable", "shell", "systemd-networkd");
    await tool("chroot", copy, "systemctl", "mask", "postgresql");
    await prepare?.(copy);
    await tool("mkfs.ext4", "-q", "-d", copy, this.path("image"), "8G");
  }

  async boot(): Promise<void> {
    const kernel =
      "root=/dev/vda rw console=ttyS0 systemd.journald.forward_to_console=1 quiet mitigations=off";
    const nic =
      this.namespace.length === 0 ? "user,ipv6=off" : "tap,ifname=tap0,script=no,downscript=no";
    writeFileSync(this.path("shell"), "");
    this.qemu = Bun.spawn(
      [
        ...this.namespace,
        ..."qemu-system-x86_64 -accel tcg -cpu Nehalem -m 1536 -display none -no-reboot".split(" "),
        ...["-kernel", join(this.root, "vmlinuz"), "-initrd", join(this.root, "initrd.img")],
        ...["-append", kernel, "-drive", `file=${this.path("image")},format=raw,if=virtio`],
        ...["-nic", `${nic},model=virtio`],
        ...["-serial", `file:${this.path("console")}`, "-serial", "stdio"],
      ],
      { stdin: "pipe", stdout: Bun.file(this.path("shell")) },
    );
    await this.answer("the boot", 0);
  }

  /** Runs a script that ends at its first error, and throws then. */
  run(script: string): Promise<string> {
    const from = this.read("shell").length;
    this.qemu?.stdin.write(`(set -e\n${script}\n) < /dev/null; echo status=$?\n`);
    return this.answer(script, from);
  }

  async until(condition: string): Promise<void> {
    await this.run(`until ${condition}; do sleep 1; done`);
  }

  /** Returns the seconds that it took, and what was logged meanwhile. */
  async shutDown(): Promise<{ seconds: number; log: string }> {
    const [startMs, from] = [performance.now(), this.read("console").length];
    this.qemu?.stdin.write("systemctl poweroff\n");
    await this.wait("the shutdown", () => this.qemu?.exitCode === 0);
    const seconds = Math.round((performance.now() - startMs) / 1_000);
    return { seconds, log: this.read("console").slice(from) };
  }

  async cutPower(): Promise<void> {
    this.qemu?.kill("SIGKILL");
    await this.qemu?.exited;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.qemu?.[Symbol.asyncDispose]();
  }

  private async answer(what: string, from: number): Promise<string> {
    const text = (): string => this.read("shell").slice(from);
    await this.wait(what, () => /status=\d+\n$/.test(text()));
    if (!text().endsWith("status=0\n")) throw new Error(this.withLog(`${what}\n${text()}`));
    return text().replace(/\n?status=0\n$/, "");
  }

  private async wait(what: string, isMet: () => boolean): Promise<void> {
    await eventually(isMet, Boolean, GUEST_MS, () => this.withLog(`still waiting for ${what}`));
  }

  private withLog(text: string): string {
    return `${text}\n${this.read("console").slice(-6_000)}`;
  }

  private read(name: string): string {
    return readFileSync(this.path(name), "utf8");
  }

  private path(name: string): string {
    return join(this.folder, name);
  }
}
