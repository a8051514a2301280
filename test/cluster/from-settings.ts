/** Nodes on loopback that are started from settings, each on six ports of its own. */
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { type Ran, type Ready, UpBench } from "../node/up-bench.ts";
import { Cluster } from "./cluster.ts";
import { eventually } from "./eventually.ts";

export const SECRET = "the-secret-of-this-test-0123456789";
const PORT_COUNT = 6;

export class SettingsCluster extends Cluster {
  override readonly token = SECRET;
  /** The options of an empty node. They leave its ports open, for tests whose subject is neither TLS nor the log token. */
  protection: Record<string, string> = { tls: "off", "log-token-file": "" };
  private key: Ready["s3"] | null = null;
  private names: string[] = [];
  private firstPort = 0;
  private own: UpBench | null = null;

  /** It starts none of them. */
  async reserve(names: readonly string[], program?: readonly string[]): Promise<this> {
    this.own = await UpBench.open(program);
    this.names = [...names];
    [this.firstPort = 0] = await findFreePorts(PORT_COUNT * names.length);
    writeFileSync(this.secretFile, `${SECRET}\n`, { mode: 0o600 });
    return this;
  }

  override get bench(): UpBench {
    return this.own!;
  }

  override get s3Key(): Ready["s3"] {
    return this.key!;
  }

  /** Waits until these nodes are ready. A `ServiceLoad` can then use them. */
  async formed(names: readonly string[]): Promise<void> {
    this.ids = [...names];
    await this.passes("/health", ...names);
    await this.passes("/readyz", ...names);
    this.key = JSON.parse((await this.probe(names[0]!, "/s3/access")).text);
  }

  get secretFile(): string {
    return join(this.bench.folder, "secret");
  }

  port(name: string, offset = 0): number {
    return this.firstPort + PORT_COUNT * this.names.indexOf(name) + offset;
  }

  override admin(name: string | number): string {
    return `http://127.0.0.1:${this.port(String(name), 1)}`;
  }

  peers(names: Iterable<string>): string {
    return [...names].map((name) => `${name}=127.0.0.1:${this.port(name)}`).join();
  }

  /** `options` replace or extend the usual ones. Does not wait for the node. */
  begin(
    name: string,
    listed: Iterable<string>,
    options: Record<string, string | true> = {},
    program = this.bench.program,
  ): void {
    const usual = {
      dir: this.path(name),
      name,
      peers: this.peers(listed),
      "secret-file": this.secretFile,
      ...(existsSync(join(this.path(name), "config.toml")) ? {} : this.protection),
    };
    const words = Object.entries({ ...usual, ...options }).map(([option, value]) =>
      value === true ? `--${option}` : `--${option}=${value}`,
    );
    this.spawn(name, [...program, "node", "run", "--stdin", ...words]);
  }

  async loseDisk(name: string): Promise<void> {
    await this.signal(name, "SIGKILL");
    rmSync(this.path(name), { recursive: true, maxRetries: 10 });
  }

  /** Status 0 if it does not answer. */
  async probe(
    name: string,
    path: string,
    token = SECRET,
  ): Promise<{ status: number; text: string }> {
    const headers = { authorization: `Bearer ${token}` };
    const answer = await fetch(this.admin(name) + path, { headers }).catch(() => null);
    return { status: answer?.status ?? 0, text: (await answer?.text().catch(() => "")) ?? "" };
  }

  async passes(path: string, ...names: string[]): Promise<void> {
    for (const name of names)
      await eventually(
        () => this.probe(name, path),
        ({ status }) => status === 200,
        60_000,
        ({ text }) => `${name} answers ${path} with ${text}\n${this.output(name)}`,
      );
  }

  async says(name: string, words: string): Promise<void> {
    await eventually(
      () => this.output(name),
      (text) => text.includes(words),
      60_000,
    );
  }

  /** By the addresses of the running nodes, and the token. */
  override run(...words: string[]): Promise<Ran> {
    const urls = this.names.filter((name) => this.isRunning(name)).map((name) => this.admin(name));
    return this.bench.run(
      ...words,
      "--cluster",
      urls.map((url) => url.replace("//", `//:${SECRET}@`)).join(),
    );
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await super[Symbol.asyncDispose]();
    await this.own?.[Symbol.asyncDispose]();
  }
}
