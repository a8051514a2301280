/**
 * The real `Host` of one service: the process's clocks and timers, the node's replica, links to the
 * members and a folder. Once it is closed or has halted, the service gets no further event.
 */
import { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { OpenCalls } from "../../host/calls.ts";
import { CALL_MS, type Host } from "../../host/host.ts";
import { Future } from "../../host/task.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import { type Link, openLink } from "../link/link.ts";
import { addressesOf } from "../link/member-links.ts";
import { DiskFiles } from "./files.ts";
import { DATA_BACKOFF_MAX_MS, LinkPool } from "./link-pool.ts";

/** More than the blocks that all transfers of an S3 gateway can have in flight. */
const QUEUE_BYTES_MAX = 256 * 1_024 * 1_024;

export type HostOptions = {
  readonly config: NodeConfig;
  /** The service's folder in the node's directory. */
  readonly folder: string;
  readonly openFilesMax?: number;
  /** Asks this node's replica. */
  request(from: NodeId, body: Request, timeoutMs?: number): Promise<Answer>;
  mark(name: string, text?: string): void;
  halt(error: EngineError): void;
};

export class NodeHost implements Host {
  readonly self: NodeId;
  readonly files: DiskFiles;
  readonly mark: Host["mark"];
  isOver = false;
  private readonly options: HostOptions;
  private readonly links: LinkPool<Link>;
  private readonly calls = new OpenCalls<Answer>(0, (_, reason) => refused("UNAVAILABLE", reason));

  constructor(options: HostOptions) {
    const { config } = options;
    const addressOf = addressesOf(config);
    this.options = options;
    this.self = config.self.name;
    this.mark = options.mark;
    this.files = new DiskFiles(
      config.dir,
      options.folder,
      (error) => this.halt(error),
      options.openFilesMax,
    );
    this.links = new LinkPool({
      backoffMaxMs: DATA_BACKOFF_MAX_MS,
      open: (to, onLost) =>
        openLink({
          ...addressOf(to),
          limits: { queueBytesMax: QUEUE_BYTES_MAX, answerMs: CALL_MS },
          onAnswer: (id, answer) => this.calls.end(id, answer),
          onLost,
        }),
      lost: (to, { message }) => this.calls.abandon(to, message),
    });
  }

  members(): readonly NodeId[] {
    return this.options.config.members.map(({ name }) => name);
  }

  upMs(): number {
    return performance.now();
  }

  timeMs(): number {
    return Date.now();
  }

  random(): number {
    return 1 + Math.floor(Math.random() * 2 ** 48);
  }

  timer(ms: number, _name: string, work: () => void): () => void {
    const run = (): unknown => this.isOver || work();
    if (ms === 0) {
      const immediate = setImmediate(run);
      return () => clearImmediate(immediate);
    }
    const timer = setTimeout(run, ms).unref();
    return () => clearTimeout(timer);
  }

  ask(request: Request, timeoutMs?: number): Future<Answer> {
    const answer = new Future<Answer>();
    void this.options
      .request(CLIENT, request, timeoutMs)
      .catch((error: unknown) =>
        error instanceof EngineError ? refused(error.code, error.message) : Promise.reject(error),
      )
      .then((body) => this.isOver || answer.resolve(body));
    return answer;
  }

  call(to: NodeId, request: Request): Future<Answer> {
    const answer = new Future<Answer>();
    const link = this.links.linkTo(to);
    if (link instanceof EngineError) return answer.resolve(refused("UNAVAILABLE", link.message));
    link.send(
      this.calls.add(to, (body) => answer.resolve(body)),
      request,
    );
    return answer;
  }

  halt(error: EngineError): void {
    if (this.isOver) return;
    this.close(); // nothing is acknowledged after a failed sync
    this.options.halt(error);
  }

  /** These members have new keys or addresses. */
  cutLinks(members: readonly NodeId[]): void {
    for (const member of members)
      if (this.links.cut(member)) this.calls.abandon(member, `the link to ${member} was closed`);
  }

  close(): void {
    this.isOver = true;
    this.links.close();
    this.files.close();
  }
}
