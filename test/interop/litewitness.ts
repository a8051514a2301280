/** A real litewitness on loopback, with an ssh-agent of its own for its key. */
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { vkeyOf } from "../../src/engine/log/format/note.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually, until } from "../cluster/eventually.ts";

export const lacksLitewitness = ["litewitness", "witnessctl", "ssh-agent", "go"].some(
  (tool) => Bun.which(tool) === null,
);

export class Litewitness implements AsyncDisposable {
  readonly name: string;
  private readonly dir: string;
  private port = 0;
  private agent: Bun.Subprocess | null = null;
  private server: Bun.Subprocess | null = null;

  constructor(folder: string, name: string) {
    this.name = name;
    this.dir = join(folder, name);
  }

  /** Its line in a policy. */
  get line(): string {
    const blob = readFileSync(join(this.dir, "key.pub"), "utf8").split(" ")[1] ?? "";
    const vkey = vkeyOf(`example.org/${this.name}`, 4, Uint8Array.fromBase64(blob).slice(-32));
    return `witness ${this.name} ${vkey} http://127.0.0.1:${this.port}\n`;
  }

  /** The size that its database holds. */
  get size(): number {
    return JSON.parse(this.run("witnessctl", "list-logs", "-db", "db")).size;
  }

  async open(): Promise<void> {
    mkdirSync(this.dir);
    [this.port = 0] = await findFreePorts(1);
    this.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key");
    const socket = join(this.dir, "agent");
    this.agent = Bun.spawn(["ssh-agent", "-D", "-a", socket], { stdout: "ignore" });
    await until(() => existsSync(socket), "the agent's socket");
    this.run("ssh-add", "-q", "key");
    await this.start();
  }

  learn({ origin, vkey }: { readonly origin: string; readonly vkey: string }): void {
    this.run("witnessctl", "add-log", "-db", "db", "-origin", origin);
    this.run("witnessctl", "add-key", "-db", "db", "-origin", origin, "-key", vkey);
  }

  async start(): Promise<void> {
    const key = this.run("ssh-keygen", "-l", "-f", "key.pub").split(" ")[1] ?? "";
    const listen = `127.0.0.1:${this.port}`;
    const name = `example.org/${this.name}`;
    this.server = Bun.spawn(
      [
        "litewitness",
        "-db=db",
        "-ssh-agent=agent",
        `-name=${name}`,
        `-key=${key}`,
        `-listen=${listen}`,
      ],
      { cwd: this.dir, stderr: "ignore" },
    );
    await eventually(
      () =>
        fetch(`http://${listen}/`).then(
          ({ ok }) => ok,
          () => false,
        ),
      (isUp) => isUp,
    );
  }

  async kill(): Promise<void> {
    this.server?.kill("SIGKILL");
    await this.server?.exited;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
    this.agent?.kill();
    await this.agent?.exited;
  }

  private run(...command: string[]): string {
    const env = { ...process.env, SSH_AUTH_SOCK: join(this.dir, "agent") };
    const { exitCode, stdout, stderr } = Bun.spawnSync(command, { cwd: this.dir, env });
    if (exitCode !== 0) throw new Error(`${command.join(" ")}: ${stderr}`);
    return stdout.toString();
  }
}
