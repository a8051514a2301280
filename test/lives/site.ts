/** The machines of one cluster: their addresses, their disks, and the lines that start their nodes. */
import { readFileSync } from "node:fs";
import { shellQuote } from "../../src/engine/base/text.ts";
import { type Key, patiently, send, sendWithToken } from "./requests.ts";
import { errorLineOf, type Shell } from "./shell.ts";

/** As in prelude.sh. */
export const ADMIN_TOKEN = "the-secret-of-this-life-0123456789";
const NAMES = "abcdefghijklmnopqrstuvwxyz";
const PORTS = { admin: 7102, log: 7103, nbd: 7104, s3: 7105, website: 7108 } as const;

/**
 * How the nodes are started. A `prepared` directory comes from `node init`, `node add` or `node replace`.
 * So does one of `up`, except that `cairn up` has founded the cluster, and all nodes have one address.
 */
export type Style = "server" | "single" | "peers" | "prepared" | "up";

export type Machine = {
  readonly name: string;
  readonly host: string;
  /** The name of its process, and the mount point of its disk. */
  readonly id: string;
  /** The node's directory, which a restore may put below the disk's top. */
  dir: string;
  zone: string | null;
  hasDataDisk: boolean;
  isUp: boolean;
  isFull: boolean;
  /** Whether no node has started on its disk yet. */
  isNew: boolean;
  /** Whether its line names the website port. A replaced node gets that back without. */
  namesWebsite: boolean;
};

/** The access that the settings of every node declare. */
export type Declared = {
  key: Key | null;
  /** Whether each bucket is public. */
  readonly buckets: Map<string, boolean>;
  readonly users: Map<string, { secret: string; policies: string[] }>;
};

/** The manual's steps do not lead on from here, so the life ends. */
export class Stuck extends Error {}

export class Site {
  readonly name: string;
  style: Style;
  /** A prepared cluster has the log's key only on its primary, and a restore keeps it so. */
  readonly hasOneLogKey: boolean;
  hasTls = false;
  /** The key in the file `seal-key`, if the nodes are started with it. */
  sealKey: string | null = null;
  /** Whether the nodes are started with the empty option that unseals them. */
  isUnsealing = false;
  machines: Machine[] = [];
  readonly declared: Declared = { key: null, buckets: new Map(), users: new Map() };
  root: Key = { accessKey: "", secretKey: "" };
  /** How often a node has been started. */
  startCount = 0;
  private readonly network: string;
  private readonly shell: Shell;
  private machineCount = 0;
  private turn = 0;
  private exported = "";
  private variablesLine = "";

  constructor(shell: Shell, name: "east" | "west", style: Style) {
    this.shell = shell;
    this.name = name;
    this.style = style;
    this.hasOneLogKey = style === "prepared" || style === "up";
    this.network = name === "east" ? "127.0.1" : "127.0.2";
  }

  get up(): Machine[] {
    return this.machines.filter(({ isUp }) => isUp);
  }

  get isWhole(): boolean {
    return this.machines.every(({ isUp, isFull }) => isUp && !isFull);
  }

  get peers(): string {
    return this.machines.map(({ name, host }) => `${name}=${host}`).join();
  }

  /** The address of a port, at each running node in turn. */
  url(port: keyof typeof PORTS, machine = this.up[this.turn++ % this.up.length]): string {
    const scheme = port === "nbd" ? "nbd" : this.hasTls ? "https" : "http";
    if (this.style !== "up" || port === "website")
      return `${scheme}://${machine?.host}:${PORTS[port]}`;
    const config = Bun.TOML.parse(readFileSync(`${machine?.dir}/config.toml`, "utf8"));
    return `${scheme}://${(config as { listen: Record<string, string> }).listen[port]}`;
  }

  async addMachine(zone: string | null = null): Promise<Machine> {
    const name = NAMES.charAt(this.machineCount++);
    const [id, host] = [`${this.name}-${name}`, `${this.network}.${this.machineCount}`];
    const machine = {
      name,
      host,
      id,
      dir: id,
      zone,
      hasDataDisk: false,
      isUp: false,
      isFull: false,
      isNew: true,
      namesWebsite: true,
    };
    this.machines.push(machine);
    await this.replaceDisks(machine);
    return machine;
  }

  /** Forgets all machines, whose nodes have stopped. */
  abandon(): void {
    this.machines = [];
    this.machineCount = 0;
  }

  async replaceDisks(machine: Machine): Promise<void> {
    await this.must(`disk ${machine.id}${machine.hasDataDisk ? `; disk ${machine.id}.data` : ""}`);
    machine.dir = machine.id;
    machine.isFull = false;
    machine.isNew = true;
  }

  /** Starts the nodes, and waits until all that run serve. */
  async start(...machines: Machine[]): Promise<void> {
    const variables = `${this.name}=(${this.variables()})`;
    if (variables !== this.variablesLine) await this.shell.run(variables);
    this.variablesLine = variables;
    for (const machine of machines.toSorted((a, b) => Number(a.isNew) - Number(b.isNew))) {
      if (machine.isNew && this.sealKey !== null && (await this.keepsProtections()))
        await this.mustNeedSealKey(machine);
      await this.shell.run(`start ${machine.id} ${this.startLine(machine)}`);
      [machine.isUp, machine.isNew] = [true, false];
      this.startCount++;
    }
    await this.serves();
  }

  /** Whether the binary keeps a cluster's protections and ports, which 0.10.0 does not. */
  async keepsProtections(): Promise<boolean> {
    return !(await this.shell.ask("cairn --version")).stdout.includes(" 0.10.");
  }

  /** A new disk is first started by the line of the first installation, which has no seal key. */
  private async mustNeedSealKey(machine: Machine): Promise<void> {
    const line = this.startLine(machine).replace(/ cairn /, ` ${this.sealVariable}= cairn `);
    const ran = await this.shell.run(`timeout 40 ${line}`);
    if (ran.status !== 2 || !ran.stderr.includes("its secrets are not sealed"))
      throw new Stuck(`${machine.id} is not refused without a seal key: ${errorLineOf(ran)}`);
  }

  private get sealVariable(): string {
    return this.style === "server" ? "MINIO_KMS_SECRET_KEY_FILE" : "CAIRN_SEAL_KEY_FILE";
  }

  async serves(): Promise<void> {
    await this.direct();
    for (const machine of this.up) {
      const url = `${this.url("admin", machine)}/health`;
      const ask = async (): Promise<number> => {
        const { status } = await send(url);
        const hasEnded =
          status === 0 && (await this.shell.ask(`signal 0 ${machine.id}`)).status !== 0;
        return hasEnded ? -1 : status;
      };
      if ((await patiently(ask, (status) => status === 200 || status === -1)) === 200) continue;
      const log = await this.shell.ask(`tail -n 6 logs/${machine.id}`);
      throw new Stuck(`${machine.id} does not serve: ${errorLineOf(log)}`);
    }
    const urls = this.up.map((machine) => `${this.url("admin", machine)}/health`);
    this.shell.note(`for url in ${urls.join(" ")}; do eventually curl -kf $url; done`);
    await this.fetchRoot();
  }

  async stop(how: "stop" | "crash", ...machines: Machine[]): Promise<void> {
    await this.shell.run(`${how} ${machines.map(({ id }) => id).join(" ")}`);
    for (const machine of machines) machine.isUp = false;
    await this.direct();
  }

  /** Restarts every node, one after the other. */
  async restart(): Promise<void> {
    for (const machine of this.up) {
      await this.stop("stop", machine);
      await this.start(machine);
    }
  }

  /** Fetches the root key, as `cairn env` does. */
  async fetchRoot(): Promise<void> {
    const ask = () => sendWithToken(ADMIN_TOKEN, `${this.url("admin")}/s3/access`);
    const { status, body } = await patiently(ask, (answer) => answer.status === 200);
    if (status !== 200) throw new Stuck(`${this.name} gives no root key: ${body}`);
    this.root = JSON.parse(String(body)) as Key;
  }

  /** Runs a line without which the manual's procedure cannot go on. */
  async must(line: string): Promise<string> {
    const ran = await this.shell.run(line);
    if (ran.status !== 0) throw new Stuck(`\`${line}\` fails: ${errorLineOf(ran)}`);
    return ran.stdout;
  }

  /** Points the commands at the running nodes of the first site. */
  async direct(): Promise<void> {
    const urls = this.up.map((machine) => this.url("admin", machine)).join();
    if (this.name !== "east" || urls === "" || urls === this.exported) return;
    this.exported = urls;
    await this.shell.run(`export CAIRN_CLUSTER=${urls}`);
  }

  private startLine(machine: Machine): string {
    const { name, host, id, dir, zone, hasDataDisk } = machine;
    const website = machine.namesWebsite ? ` CAIRN_WEBSITE_PORT=${host}:${PORTS.website}` : "";
    const variables = `"\${${this.name}[@]}"${website}`;
    const nbd = `${host}:${PORTS.nbd}`;
    if (this.style === "server") {
      const usual = `CAIRN_LISTEN=${host} CAIRN_NBD_PORT=${nbd} CAIRN_SECRET_FILE=secret MINIO_BROWSER=off`;
      return `env ${variables} ${usual} cairn server ${id} --address ${host}:${PORTS.s3}`;
    }
    const founding = {
      single: `--single --listen ${host} --nbd-port ${nbd}`,
      peers: `--name ${name} --peers ${this.peers} --listen ${host} --nbd-port ${nbd}${this.hasTls ? "" : " --tls off"}`,
      prepared: `--listen ${host} --nbd-port ${nbd}`,
      up: "",
    }[this.style];
    const words = [
      `env ${variables} cairn node run --dir ${dir} ${founding} --secret-file secret --config short.toml`,
      ...(zone === null ? [] : ["--zone", zone]),
      ...(this.isUnsealing ? ["--seal-key-file="] : []),
      ...(hasDataDisk ? [`--data-dirs "$PWD/${id}.data"`] : []),
    ];
    return words.join(" ");
  }

  private variables(): string {
    const { key, buckets, users } = this.declared;
    const [user, password] =
      this.style === "server"
        ? ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"]
        : ["CAIRN_S3_ACCESS_KEY", "CAIRN_S3_SECRET_KEY"];
    const list = Array.from(buckets, ([name, isPublic]) => (isPublic ? `${name}:public` : name));
    const identities = shellQuote(JSON.stringify({ users: Object.fromEntries(users) }));
    return [
      ...(key === null ? [] : [`${user}=${key.accessKey} ${password}=${key.secretKey}`]),
      ...(this.sealKey === null ? [] : [`${this.sealVariable}=seal-key`]),
      ...(buckets.size === 0 ? [] : [`CAIRN_S3_BUCKETS=${list.join()}`]),
      ...(users.size === 0 ? [] : [`CAIRN_S3_IDENTITIES=${identities}`]),
    ].join(" ");
  }
}
