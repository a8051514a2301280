/** The experiment `feed-speed`: how soon a webhook has its event, and what a subscriber costs the writers. */
import { median } from "../../../src/cmd/bench/statistics.ts";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { eventually } from "../../cluster/eventually.ts";
import { randomBytes, sdkAt } from "../cluster.ts";
import { ARN, clusterWith, Receiver } from "./receiver.ts";

const [CLIENT_COUNT, ROUND_COUNT, LOAD_MS, EVENT_COUNT, WAIT_MS] = [16, 7, 1_500, 31, 60_000];

export async function feedSpeed(): Promise<string[]> {
  using receiver = new Receiver();
  await using live = await clusterWith(receiver, 3);
  const clients = live.ready.nodes.map(
    ({ s3: url }) => new S3Client({ ...live.s3Key, url }, WAIT_MS),
  );
  const clientAt = (at: number) => clients[at % clients.length]!;
  for (const path of ["plain", "webhook", "subscription"])
    await clientAt(0).headersOf({ method: "PUT", path });
  await clientAt(0).headersOf({
    method: "PUT",
    path: "subscription",
    query: { "cairn-subscription": "copy" },
  });
  await sdkAt(live, 0).putBucketNotificationConfiguration({
    Bucket: "webhook",
    NotificationConfiguration: {
      QueueConfigurations: [{ QueueArn: ARN, Events: ["s3:ObjectCreated:*"] }],
    },
  });
  const body = randomBytes(4_096);
  const put = { method: "PUT", body, payloadHash: Bun.SHA256.hash(body, "hex") };

  const delaysMs: number[] = [];
  for (let at = 0; at < EVENT_COUNT; at++) {
    await Bun.sleep(Math.random() * 500);
    const arrived = Promise.withResolvers<number>();
    receiver.onPost = () => arrived.resolve(performance.now());
    await clientAt(at).headersOf({ ...put, path: "webhook/timed" });
    const answeredMs = performance.now();
    delaysMs.push(Math.round((await arrived.promise) - answeredMs));
  }

  let serial = 0;
  /** Returns the PUTs a second, counted until the webhook has all their events. */
  async function rateOf(bucket: string): Promise<number> {
    const [startMs, firstSerial] = [performance.now(), serial];
    receiver.posts.length = 0;
    const write = async (_: unknown, at: number): Promise<void> => {
      while (performance.now() < startMs + LOAD_MS)
        await clientAt(at).headersOf({ ...put, path: `${bucket}/${serial++}` });
    };
    await Promise.all(Array.from({ length: CLIENT_COUNT }, write));
    const count = serial - firstSerial;
    if (bucket === "webhook")
      await eventually(
        () => receiver.posts.length,
        (got) => got >= count,
        WAIT_MS,
      );
    return Math.round((1_000 * count) / (performance.now() - startMs));
  }
  for (const bucket of ["webhook", "subscription", "plain"]) await rateOf(bucket); // warms the nodes up
  const rounds: number[][] = [];
  while (rounds.length < ROUND_COUNT)
    rounds.push([await rateOf("plain"), await rateOf("webhook"), await rateOf("subscription")]);
  const ratioOf = (at: number) => median(rounds.map((rates) => rates[at]! / rates[0]!)).toFixed(2);
  return [
    `PUT to webhook: median ${median(delaysMs)} ms, at most ${Math.max(...delaysMs)} ms`,
    `PUTs of 4 KiB, plain/webhook/subscription: ${rounds.map((each) => each.join("/")).join(" ")}; median ratios ${ratioOf(1)} and ${ratioOf(2)}`,
  ];
}
