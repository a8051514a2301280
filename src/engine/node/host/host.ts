/**
 * The real `Host` of one service: the process's clocks and timers, the node's replica, links to the
 * members and its files. Once it is closed or has halted, the service gets no further event.
 */

import { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import { type Host, PERIODIC_PREFIX } from "../../host/host.ts";
import type { MarkText } from "../../host/mark.ts";
import { Future } from "../../host/task.ts";
import { afterRest } from "../../os/beat.ts";
import { monotonicMs } from "../../os/clock.ts";
import type { LinkUse } from "../../wire/link-messages.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import type { LinkConfig } from "../link/member-links.ts";
import { DiskFiles } from "./files.ts";
import { snapshotSafeRandom } from "./fresh-random.ts";
import type { LaneDisks } from "./lane-disks.ts";
import { MemberCalls } from "./member-calls.ts";

export type HostOptions = {
  readonly config: LinkConfig & { readonly dir: string };
  /** What the links of `call` are for, if not for the members' main threads. */
  readonly linkUse?: LinkUse;
  /** Sends a request to this node's replica. */
  request(from: NodeId, body: WireRequest, timeoutMs?: number): Promise<Answer>;
  mark(name: string, text?: MarkText): void;
  halt(error: EngineError): void;
};

export type LaneHostOptions = HostOptions & { readonly disks: LaneDisks };

abstract class BareHost implements Omit<Host, "files"> {
  readonly self: NodeId;
  readonly mark: Host["mark"];
  isOver = false;
  private readonly options: HostOptions;
  private readonly calls: MemberCalls;

  constructor(options: HostOptions) {
    const { config } = options;
    this.options = options;
    this.self = config.self.name;
    this.mark = options.mark;
    this.calls = new MemberCalls(config, options.linkUse);
  }

  members(): readonly NodeId[] {
    return this.options.config.members.map(({ name }) => name);
  }

  monotonicMs(): number {
    return monotonicMs();
  }

  timeMs(): number {
    return Date.now();
  }

  random(): number {
    return snapshotSafeRandom();
  }

  timer(ms: number, name: string, work: () => void): () => void {
    let isCancelled = false;
    const run = (): unknown => this.isOver || isCancelled || work();
    if (ms === 0) {
      const immediate = setImmediate(run);
      return () => clearImmediate(immediate);
    }
    const timer = setTimeout(
      name.startsWith(PERIODIC_PREFIX) ? () => afterRest(run) : run,
      ms,
    ).unref();
    return () => {
      isCancelled = true;
      clearTimeout(timer);
    };
  }

  ask(request: WireRequest, timeoutMs?: number): Future<Answer> {
    const answer = new Future<Answer>();
    void this.options
      .request(CLIENT, request, timeoutMs)
      .catch((error: unknown) =>
        error instanceof EngineError ? refused(error.code, error.message) : Promise.reject(error),
      )
      .then((body) => this.isOver || answer.resolve(body));
    return answer;
  }

  call(to: NodeId, request: WireRequest): Future<Answer> {
    return this.calls.call(to, request);
  }

  halt(error: EngineError): void {
    if (this.isOver) return;
    this.close(); // nothing is acknowledged after a failed sync
    this.options.halt(error);
  }

  /** Drops the connections to members whose keys or addresses have changed. */
  cutLinks(members: readonly NodeId[]): void {
    this.calls.cut(members);
  }

  close(): void {
    this.isOver = true;
    this.calls.close();
  }
}

/** The host of a service that has one folder in the node's directory. */
export class NodeHost extends BareHost implements Host {
  readonly files: DiskFiles;

  constructor(options: HostOptions & { readonly folder: string; readonly openFilesMax?: number }) {
    super(options);
    const { config, folder, openFilesMax } = options;
    this.files = new DiskFiles(config.dir, folder, (error) => this.halt(error), openFilesMax);
  }

  override close(): void {
    super.close();
    this.files.close();
  }
}

/** The host of a worker thread, with a folder on each data disk. `laneCount` workers share the descriptor limit. */
export class LaneHost extends BareHost {
  readonly disks: LaneDisks;

  constructor(options: LaneHostOptions, laneCount: number) {
    super(options);
    this.disks = options.disks;
    this.disks.open({ laneCount, mark: this.mark, halt: (error) => this.halt(error) });
  }

  override close(): void {
    super.close();
    this.disks.close();
  }
}
