/**
 * A lab with a real Docker and a real Kubernetes of three machines (CONTRIBUTING.md). It has its own
 * network, mounts and processes. Its shell starts in a copy of the chart, the container files and the binary.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { $, type Subprocess } from "bun";
import { CI_CACHE } from "../../../scripts/built-release.ts";
import { eventually } from "../../cluster/eventually.ts";

const ROOT = join(import.meta.dir, "../../..");
export const LAB_TOOLS: string = join(CI_CACHE, "clients-containers");
const PROGRAMS = ["ip", "openssl", "curl", "nsenter", "micromamba", "apt-get"];
const WAIT_MS = 300_000;

export const LAB_NEEDS: string = `root, cgroups, 8 GiB of memory, ${PROGRAMS.join(", ")}`;
export const canRunLab: boolean =
  process.getuid?.() === 0 &&
  existsSync("/sys/fs/cgroup") &&
  PROGRAMS.every((program) => Bun.which(program, { PATH: `${process.env["PATH"]}:/usr/sbin` }));

/** `output` has stdout and stderr. */
export type Ran = { readonly status: number; readonly stdout: string; readonly output: string };

export class ContainerLab {
  /** The program that runs its arguments in the lab, or a shell. */
  readonly enter: string;
  private readonly holder: Subprocess<"pipe"> | null;

  constructor(enter: string, holder: Subprocess<"pipe"> | null = null) {
    this.enter = enter;
    this.holder = holder;
  }

  /** Installs what is missing, and starts a lab without an image of Cairn. */
  static async start(): Promise<ContainerLab> {
    if (!canRunLab) throw new Error(`the container lab needs ${LAB_NEEDS}`);
    await $`${import.meta.dir}/install.sh ${LAB_TOOLS}`;
    // In a session of its own, it outlives a signal to this process's group, and cleans up.
    const command = ["setsid", join(import.meta.dir, "hold.sh"), LAB_TOOLS, ROOT, process.execPath];
    const holder = Bun.spawn(command, { stdin: "pipe", stderr: "inherit" });
    const { value } = await holder.stdout.getReader().read();
    if (value === undefined) throw new Error("the container lab did not start");
    const lab = new ContainerLab(new TextDecoder().decode(value).trim(), holder);
    try {
      const provisioner = join(import.meta.dir, "provisioner.ts");
      await lab.must(`lab start ${$.escape(provisioner)} || { tail -n 5 /run/lab/log/*; exit 1; }`);
    } catch (error) {
      await lab[Symbol.asyncDispose]();
      throw error;
    }
    return lab;
  }

  /** Runs lines of bash, up to the first that fails. */
  async run(script: string): Promise<Ran> {
    const { exitCode, stdout, stderr } = await $`${this.enter} bash -euo pipefail -c ${script}`
      .quiet()
      .nothrow();
    return { status: exitCode, stdout: String(stdout).trim(), output: `${stdout}${stderr}` };
  }

  /** Returns the lines' stdout. Rejects if they fail. */
  async must(script: string): Promise<string> {
    const { status, stdout, output } = await this.run(script);
    if (status !== 0) throw new Error(`${script}\nended with ${status}: ${output}`);
    return stdout;
  }

  /** Runs the lines until they succeed, or until their output has `text`. */
  async until(script: string, text?: string): Promise<string> {
    const { output } = await eventually(
      () => this.run(`sleep 1\n${script}`),
      (ran) => (text === undefined ? ran.status === 0 : ran.output.includes(text)),
      WAIT_MS,
      (ran) => `${script}\nstill ends with ${ran.status}: ${ran.output}`,
    );
    return output;
  }

  /** Ends the lab, if this object has started it. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.holder?.stdin.end();
    await this.holder?.exited;
  }
}
