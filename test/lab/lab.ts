/** The controls of a lab, for a script that `runInLab` has started. lab.sh carries them out. */
import { eventually } from "../cluster/eventually.ts";
import type { NodeStatus } from "../node/up-bench.ts";

export const NODES = ["a", "b", "c"] as const;
export type LabNode = (typeof NODES)[number];
export const HOSTS = { a: "alpha", b: "beta", c: "gamma" } as const;
const PORTS = { admin: 7102, log: 7103, nbd: 7104, s3: 7105, etcd: 7106 } as const;
const STATUS_MS = 10_000;
/** What makes progress at all is done by then, also on slow parts. */
export const PROGRESS_MS = 120_000;
/** Polls are rare, since a node may have only a tenth of a core to answer them. */
const POLL_MS = 500;

type Nodes = LabNode | "all" | readonly LabNode[];
type Shape = {
  readonly rttMs?: number;
  /** The rate of each direction of each link. */
  readonly mbit?: number;
  readonly lossPercent?: number;
  /** A link with a rate drops the packets that would wait for longer. */
  readonly queueMs?: number;
};

export function variable(name: string): string {
  const value = process.env[name];
  if (value === undefined) throw new Error(`${name} is not set, so this is not a lab`);
  return value;
}

/** Prints a line with the time, by which it can be found in the nodes' logs. */
export function say(text: string): void {
  process.stdout.write(`${new Date().toISOString().slice(11, 19)} ${text}\n`);
}

/** Returns the command's output, and throws if it fails. */
export async function must(...command: string[]): Promise<string> {
  const child = Bun.spawn(command, { stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const status = await child.exited;
  if (status !== 0) throw new Error(`${command.join(" ")}: exit ${status}\n${stdout}${stderr}`);
  return stdout;
}

/** Waits for an answer other than null or false. */
export async function awaitThat<T>(
  what: string,
  ask: () => Promise<T | null | false> | T | null | false,
  withinMs = PROGRESS_MS,
): Promise<T> {
  const paced = async (): Promise<T | null> => {
    const answer = await ask();
    if (answer !== null && answer !== false) return answer;
    await Bun.sleep(POLL_MS);
    return null;
  };
  return (await eventually(
    paced,
    (answer) => answer !== null,
    withinMs,
    () => `still waiting for ${what}`,
  ))!;
}

const control = (...words: (Nodes | string | number)[]): Promise<string> =>
  must("lab", ...words.map(String));

export const lab = {
  /** Does not wait until the nodes serve. They keep `binary` for later starts. */
  start: (nodes: Nodes, binary?: string) =>
    control("start", nodes, ...(binary === undefined ? [] : [binary])),
  stop: (nodes: Nodes) => control("stop", nodes),
  kill: (nodes: Nodes) => control("kill", nodes),
  /** Null if the node has ended. */
  pid: (id: LabNode): Promise<number | null> => control("pid", id).then(Number, () => null),
  /** The command that runs a program on the node's machine, with its flush time and CPU share. */
  on: (id: LabNode, ...program: string[]): string[] => ["lab", "on", id, ...program],
  flush: (nodes: Nodes, ms: number | "stuck") => control("flush", nodes, ms),
  cpu: (nodes: Nodes, percent: number | "max") => control("cpu", nodes, percent),
  /** Shapes both directions. An empty shape restores the links. */
  link: (
    one: Nodes,
    other: Nodes,
    { rttMs = 0, mbit = 0, lossPercent = 0, queueMs = 100 }: Shape,
  ) =>
    control(
      "link",
      one,
      other,
      `rtt=${rttMs}`,
      `mbit=${mbit}`,
      `loss=${lossPercent}`,
      `queue=${queueMs}`,
    ),
  cut: (one: Nodes, other: Nodes) => control("link", one, other, "cut"),
  /** The open connections between nodes, and those of these clients, drop everything from now on. */
  forget: (nodes: Nodes, clientPids: readonly number[] = []) =>
    control("forget", nodes, ...clientPids),
  sentBytes: (from: Nodes, to: Nodes): Promise<number> => control("sent", from, to).then(Number),

  address: (id: LabNode, port: keyof typeof PORTS): string => `${HOSTS[id]}:${PORTS[port]}`,
  /** The node's directory, as the workstation sees it. */
  dir: (id: LabNode): string => `${variable("MACHINES")}/${HOSTS[id]}/cairn/${id}`,

  admin(id: LabNode, path: string, init: RequestInit = {}): Promise<Response> {
    const headers = { authorization: `Bearer ${variable("CAIRN_TOKEN")}`, ...init.headers };
    return fetch(`https://${lab.address(id, "admin")}${path}`, { ...init, headers });
  },

  /** Null if the node does not answer. */
  status: (id: LabNode): Promise<NodeStatus | null> =>
    lab
      .admin(id, "/status", { signal: AbortSignal.timeout(STATUS_MS) })
      .then((answer) => (answer.ok ? (answer.json() as Promise<NodeStatus>) : null))
      .catch(() => null),

  /** How often the mark has occurred on these nodes since they started. */
  async marks(nodes: readonly LabNode[], mark: string): Promise<number> {
    let count = 0;
    for (const id of nodes) {
      const metrics = await (await lab.admin(id, "/metrics")).text();
      count += Number.parseFloat(metrics.split(`cairn_marks_total{mark="${mark}"}`)[1] ?? "0");
    }
    return count;
  },

  /** Waits until `cairn status` succeeds, and otherwise fails with its output. */
  async healthy(): Promise<void> {
    const status = (): Promise<string> => must("cairn", "status");
    await awaitThat("health", () => status().catch(() => null)).catch(status);
  },

  /** Waits until one of these nodes leads. */
  leader: (among: readonly LabNode[] = NODES): Promise<LabNode> =>
    awaitThat(`a leader among ${among}`, async () => {
      const statuses = await Promise.all(among.map(lab.status));
      return among.find((id, at) => statuses[at]?.paxos.leader === id) ?? null;
    }),
};
