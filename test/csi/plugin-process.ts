/** A running `cairn csi` command as a child of the test, and a gRPC client for its sockets. */
import { readFileSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import { GRPC_STATUS } from "../../src/engine/csi/errors.ts";
import { type CsiMethod, csiMethodOf, decodeCsiMessage } from "../../src/engine/csi/messages.ts";
import { until } from "../cluster/eventually.ts";
import { COMPILED } from "../node/up-bench.ts";
import type { Reply } from "./world.ts";

/** Sends these bytes as the body of a call. */
export async function sendBody(socket: string, method: CsiMethod, body: Buffer): Promise<Reply> {
  const { path, response } = csiMethodOf(method);
  const session = connectHttp2("http://localhost", { createConnection: () => connect(socket) });
  const headers = { ":method": "POST", ":path": path, "content-type": "application/grpc" };
  const [parts, fields] = [[] as Buffer[], {} as Record<string, string>];
  await new Promise((resolve, reject) => {
    session.on("error", reject);
    const stream = session.request(headers).on("error", reject).on("close", resolve);
    for (const event of ["response", "trailers"])
      stream.on(event, (got) => Object.assign(fields, got));
    stream.on("data", (part: Buffer) => parts.push(part)).end(body);
  }).finally(() => session.close());
  const status = Number(fields["grpc-status"]);
  if (status === 0)
    return { ...decodeCsiMessage(response, Buffer.concat(parts).subarray(5)), code: "OK" };
  const [code = "none"] = Object.entries(GRPC_STATUS).find(([, each]) => each === status) ?? [];
  return { code, message: decodeURIComponent(fields["grpc-message"] ?? "") };
}

export function callSocket(socket: string, method: CsiMethod, fields: object = {}): Promise<Reply> {
  const message = csiMethodOf(method).request.encode(fields).finish();
  const head = Buffer.alloc(5);
  head.writeUInt32BE(message.length, 1);
  return sendBody(socket, method, Buffer.concat([head, message]));
}

const readProc = (pid: number, file: string): string =>
  readFileSync(`/proc/${pid}/${file}`, "utf8");

/** A process's share of memory. `Pss_Anon` leaves out the pages of its program. */
export function memoryMibOf(pid: number, field: "Pss" | "Pss_Anon"): number {
  const [, kib] = new RegExp(`^${field}:\\s*(\\d+)`, "m").exec(readProc(pid, "smaps_rollup"))!;
  return Number(kib) / 1_024;
}

export class PluginProcess implements AsyncDisposable {
  readonly socket: string;
  readonly child: Bun.Subprocess<"ignore", "pipe", "pipe">;
  output = "";

  constructor(
    socket: string,
    words: string[],
    env: Record<string, string | undefined>,
    program = COMPILED,
  ) {
    this.socket = socket;
    const line = [...program, "csi", ...words, "--socket", socket, "--json"];
    this.child = Bun.spawn(line, { env, stdin: "ignore", stderr: "pipe" });
    for (const stream of [this.child.stdout, this.child.stderr]) void this.collect(stream);
  }

  async reports(event: string): Promise<this> {
    await until(
      () => this.output.includes(`"event":"${event}"`) || this.child.exitCode !== null,
      () => this.output,
    );
    if (this.child.exitCode !== null) throw new Error(this.output);
    return this;
  }

  /** The processes of `volume attach`, in a node plugin that is at rest. */
  attachPids(): number[] {
    const { pid } = this.child;
    const children = readProc(pid, `task/${pid}/children`).match(/\d+/g) ?? [];
    return children.map(Number).filter((each) => readProc(each, "comm").trim() !== "nbdfuse");
  }

  call(method: CsiMethod, fields?: object): Promise<Reply> {
    return callSocket(this.socket, method, fields);
  }

  async ok(method: CsiMethod, fields?: object): Promise<Reply> {
    const reply = await this.call(method, fields);
    if (reply.code !== "OK") throw new Error(`${method}: ${reply.code}: ${reply.message}`);
    return reply;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.child.exitCode === null) this.child.kill("SIGTERM");
    await this.child.exited;
  }

  private async collect(stream: ReadableStream<Uint8Array>): Promise<void> {
    for await (const part of stream) this.output += Buffer.from(part).toString();
  }
}
