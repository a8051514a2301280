/**
 * The simulated cluster with the feed of changes, and subscribers outside it: two webhooks, and the
 * client of a subscription. Each checks what it is given.
 *   F-order   a change first arrives after all earlier changes of its key, unless a gap stood for it
 */
import type { NodeId } from "../../base/ids.ts";
import { escapeLine } from "../../base/text.ts";
import { sleep } from "../../host/host.ts";
import { spawn, type Task } from "../../host/task.ts";
import { readBarrier, type S3Settings, type Webhook } from "../../s3/chunks/deps.ts";
import type { S3Command } from "../../s3/metadata/commands.ts";
import { changesFrom, GAP_EVENT, subscribersIn } from "../../s3/metadata/feed/read.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { versionOf } from "../../s3/metadata/schema.ts";
import type { PaxosWorldOptions } from "../paxos/world.ts";
import { BUCKET, bucketOf } from "./cluster.ts";
import type { SimS3Host } from "./node.ts";
import { commitReply, type SimS3Request } from "./replies.ts";
import { S3Sim } from "./simulation.ts";

export const WEBHOOK_NAMES = ["one", "two"] as const;
export const SUBSCRIPTION = "copy";
const EVERY_CHANGE = {
  id: "",
  arn: "",
  prefix: "",
  suffix: "",
  events: ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"],
};

export type Arrival = { readonly event: string; readonly key: string; readonly stamp: number };
type Posted = {
  Key: string;
  EventName: string;
  Records: [{ s3: { object: { sequencer: string } } }];
};

export class SimSubscriber {
  /** While it is `deaf`, it takes events but its answers are lost. */
  state: "up" | "down" | "deaf" = "up";
  /** All that it was given, with repeats. */
  readonly arrivals: Arrival[] = [];
  /** The Paxos version at its last gap. A real subscriber then compares everything, and so needs no older change. */
  comparedVersion = 0;
  /** The first way in which the feed has failed it. */
  violation: string | null = null;

  take(arrival: Arrival, version: number): void {
    const { event, key, stamp } = arrival;
    if (event === GAP_EVENT) this.comparedVersion = version;
    else if (
      this.lacks(stamp) &&
      this.arrivals.some((each) => each.key === key && each.stamp > stamp)
    )
      this.violation ??= `F-order a change of ${key} in version ${versionOf(stamp)} came after a later one`;
    this.arrivals.push(arrival);
  }

  lacks(stamp: number): boolean {
    const isGiven = this.arrivals.some((each) => each.stamp === stamp && each.event !== GAP_EVENT);
    return !isGiven && versionOf(stamp) > this.comparedVersion;
  }
}

export const arrivalText = ({ event, key }: Arrival): string =>
  `${event.replace(/.*:/, "")} ${escapeLine(key)}`.trimEnd();

export class FeedSim extends S3Sim {
  readonly subscribers = new Map<string, SimSubscriber>(
    [...WEBHOOK_NAMES, SUBSCRIPTION].map((name) => [name, new SimSubscriber()]),
  );
  /** How long a request to a webhook, or its answer, is on its way. Seed runs randomise it. */
  webhookMs = (): number => 1;

  constructor(options: Omit<PaxosWorldOptions, "recording"> & { settings: Partial<S3Settings> }) {
    super(options);
    this.cluster.webhooksOf = (host) =>
      new Map(
        WEBHOOK_NAMES.map((name): [string, Webhook] => [
          name,
          (body) => spawn(this.post(host, name, body)),
        ]),
      );
    this.world.addCheck(
      () => [...this.subscribers.values()].find((each) => each.violation)?.violation ?? null,
    );
  }

  /** Starts the nodes, and subscribes all three to the bucket. */
  begin(): void {
    this.cluster.begin();
    const via = this.cluster.newest();
    const webhooks = WEBHOOK_NAMES.map((name) => ({ name, rules: [EVERY_CHANGE] }));
    const named = { type: "subscription", name: SUBSCRIPTION, copy: null } as const;
    this.wait([this.send(via, (inBucket) => ({ kind: "set-webhooks", ...inBucket, webhooks }))]);
    this.wait([this.send(via, (inBucket) => ({ kind: "subscribe", ...inBucket, ...named }))]);
  }

  /** Commits a command on the bucket. `done` gets its stamp if it succeeds. */
  send(
    via: NodeId,
    commandOf: (inBucket: { by: string; bucket: string; bucketId: number }) => S3Command,
    done?: (stamp: number) => void,
  ): SimS3Request {
    return this.clients.operate(via, "write", function* (table) {
      const bucketId = table.deps.read(bucketOf).id;
      const result = yield* table.commit(commandOf({ by: "", bucket: BUCKET, bucketId }));
      if (result.error === "") done?.(result.stamp);
      return commitReply(result, "200");
    });
  }

  /** Reads a page of the subscription through a node, and acknowledges it. */
  pull(via: NodeId): SimS3Request {
    const take = (arrival: Arrival): void => this.give(SUBSCRIPTION, arrival);
    return this.clients.operate(via, "pull", function* (table) {
      yield* readBarrier(table.deps);
      const [stored] = table.deps.read((rows: S3Rows) =>
        subscribersIn(rows, null, ["subscription"]),
      );
      const page = table.deps.read((rows) =>
        stored ? changesFrom(rows, stored.feed, stored.cursor) : [],
      );
      const last = page.at(-1);
      if (stored === undefined || last === undefined) return "200 nothing";
      for (const change of page) take(change);
      const items = [{ ...stored, cursor: last.seq + 1 }];
      return commitReply(
        yield* table.commit({ kind: "feed-ack", items }),
        `200 ${page.map(arrivalText).join(", ")}`,
      );
    });
  }

  private give(name: string, arrival: Arrival): void {
    this.subscribers.get(name)?.take(arrival, this.cluster.versionAt(this.cluster.newest()));
  }

  private *post(host: SimS3Host, name: string, body: string): Task<string | null> {
    yield* sleep(host, this.webhookMs(), "webhook");
    const state = this.subscribers.get(name)?.state;
    if (state === "down") return "it cannot be reached";
    const { EventName: event, Key, Records } = JSON.parse(body) as Posted;
    const stamp = Number.parseInt(Records[0].s3.object.sequencer.slice(0, 16), 16);
    this.give(name, { event, key: Key.slice(BUCKET.length + 1), stamp });
    yield* sleep(host, this.webhookMs(), "webhook");
    return state === "up" ? null : "it does not answer";
  }
}
