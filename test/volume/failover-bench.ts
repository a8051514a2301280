/** The gateway of `cairn volume attach`, with nodes that a test answers by hand. */
import type { EvidenceRecorder } from "../../src/engine/volume/attach/evidence.ts";
import { FailoverGateway, type GrantedExport } from "../../src/engine/volume/attach/failover.ts";
import type {
  LinkHooks,
  LinkOperation,
  ReplyCallback,
} from "../../src/engine/volume/attach/finder.ts";
import type { Lineage } from "../../src/engine/volume/attach/lineage.ts";
import { Roster } from "../../src/engine/volume/attach/roster.ts";
import { BufferPool } from "../../src/engine/volume/buffer-pool.ts";
import type { IoDone, IoError } from "../../src/engine/volume/disk.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";
import { dataOffset } from "../../src/engine/volume/runs.ts";
import type { Stamp } from "../../src/engine/volume/stamp.ts";
import { bodyBytes, DATA } from "../../src/engine/wire/volume-messages.ts";

export class Bench {
  readonly links: FakeLink[] = [];
  /** The byte that fills each block of the volume. */
  readonly blocks = new Map<number, number>();
  /** What the client was told, such as `write 1 ok`. */
  readonly told: string[] = [];
  readonly failover: FailoverGateway;
  readonly roster: Roster;
  granted!: GrantedExport;

  constructor(limits = {}, nodes = ["a", "b"], recorder?: EvidenceRecorder) {
    this.roster = new Roster(nodes);
    this.failover = new FailoverGateway({
      limits: { ...VOLUME_LIMITS, ...limits },
      bufferPool: new BufferPool(true),
      roster: this.roster,
      dial: (node, generation, hooks) => {
        this.links.push(new FakeLink(this, node, generation, hooks));
        return this.links.at(-1)!;
      },
      notify() {},
    });
    if (recorder === undefined) this.join();
    else
      this.failover.joinDevice(recorder, (outcome) => {
        if ("refused" in outcome) this.told.push(`refused: ${outcome.refused}`);
        else this.granted = outcome;
      });
  }

  join(): void {
    this.failover.join((outcome) => {
      this.granted = outcome as GrantedExport;
    });
  }

  pass(ms: number): void {
    for (let left = ms; left > 0; left -= 50) this.failover.tick(50);
  }

  /** The node that is being dialled lets the client in. */
  open(node: string, told: Partial<FakeLink> = {}): FakeLink {
    this.pass(100);
    const link = this.links.findLast((each) => each.node === node && each.closed === null)!;
    Object.assign(link, told).hooks.opened();
    return link;
  }

  write(first: number, fill: number): boolean {
    const body = this.granted.connection.newBody(bodyBytes(DATA, 1)).fill(fill);
    const range = { kind: DATA, first, count: 1, keepHead: 0, keepTail: 0 };
    return this.granted.connection.write({ ...range, body, done: this.report(`write ${fill}`) });
  }

  flush(): void {
    this.granted.connection.flush(this.report("flush"));
  }

  private report(what: string): IoDone {
    return (error) => void this.told.push(`${what} ${error ?? "ok"}`);
  }
}

export class FakeLink {
  sizeBytes = 1 << 20;
  isReadOnly = false;
  lineage: Lineage | null = null;
  /** What it tells of a flush. */
  stamp: Stamp | undefined;
  closed: "orderly" | "reset" | null = null;
  private readonly open: [LinkOperation, ReplyCallback][] = [];

  constructor(
    private readonly bench: Bench,
    readonly node: string,
    readonly generation: number,
    readonly hooks: LinkHooks,
  ) {}

  send(operation: LinkOperation, done: ReplyCallback): void {
    this.open.push([operation, done]);
  }

  close(isOrderly: boolean): void {
    this.closed = isOrderly ? "orderly" : "reset";
  }

  /** Answers the requests that it has now, and returns their names. */
  answer(error: IoError | null = null, from = 0): string[] {
    const { blocks } = this.bench;
    return this.open.splice(from).map(([operation, done]) => {
      const fill = "write" in operation ? operation.write.body[dataOffset(operation.write, 0)]! : 0;
      if (operation.kind === "read") operation.target.fill(blocks.get(operation.range.first) ?? 0);
      if (operation.kind === "write" && error === null) blocks.set(operation.write.first, fill);
      done(error, operation.kind === "flush" ? this.stamp : undefined);
      return `${operation.kind} ${fill || ""}`.trim();
    });
  }
}
