/** Three real nodes take writes while their leaders are killed, and while the webhook is away. */
import { expect } from "bun:test";
import { eventually } from "../../cluster/eventually.ts";
import { sdkAt } from "../cluster.ts";
import { ARN, clusterWith, Receiver } from "./receiver.ts";

const Bucket = "docs";
const KEYS = ["a", "b", "c"];
const BURST_COUNT = 15;

/** Kills the leader again and again for `awayMs`, at least once. A long drill also kills it while the webhook catches up. Returns the problems seen. */
export async function outageDrill(awayMs: number): Promise<string[]> {
  using receiver = new Receiver();
  await using live = await clusterWith(receiver, 3);
  const clients = live.ids.map((_, at) => sdkAt(live, at));
  const Events = ["s3:ObjectCreated:*" as const];
  await clients[0]!.createBucket({ Bucket });
  await clients[0]!.putBucketNotificationConfiguration({
    Bucket,
    NotificationConfiguration: { QueueConfigurations: [{ QueueArn: ARN, Events }] },
  });
  /** The ETags of each key's acknowledged writes, in order. */
  const written = new Map(KEYS.map((key) => [key, [] as string[]]));
  let serial = 0;
  const burst = () =>
    Promise.all(
      KEYS.map(async (Key) => {
        for (let at = 0; at < BURST_COUNT; at++) {
          const Body = String(++serial);
          const answer = await clients[serial % 3]!.putObject({ Bucket, Key, Body }).catch(
            () => null,
          );
          if (answer !== null) written.get(Key)!.push(Bun.MD5.hash(Body, "hex"));
        }
      }),
    );
  type Status = { id: string; isMaster: boolean; subscribers?: { backlog: number }[] };
  const get = async <T>(who: string, path: string) =>
    (await (await fetch(live.admin(who) + path)).json()) as T;
  const leaderStatus = async () =>
    (await Promise.all(live.ids.map((id) => get<Status>(id, "/s3/status")))).find(
      ({ isMaster }) => isMaster,
    );
  const killLeader = async (): Promise<void> => {
    const leader = await eventually(leaderStatus, Boolean);
    await Promise.all([burst(), live.kill(leader!.id)]);
    await live.startAll();
  };

  await burst();
  const comeBack = await receiver.leave();
  await burst();
  const untilMs = performance.now() + awayMs;
  do await killLeader();
  while (performance.now() < untilMs);
  await burst();
  // A leader stores why the webhook fails at its second turn, and so far each may have been killed before that.
  const { problems } = await eventually(
    () => get<{ problems: string[] }>("a", "/overview"),
    (overview) => awayMs === 0 || overview.problems.some((text) => text.includes("be reached")),
  );
  const takenCount = receiver.posts.length;
  comeBack();
  await eventually(
    () => receiver.posts.length,
    (count) => count > takenCount,
  );
  if (awayMs > 0) await killLeader();
  await burst();
  await eventually(leaderStatus, (status) => status?.subscribers?.[0]?.backlog === 0);

  const objects = receiver.posts.map(({ Records }) => Records[0].s3.object);
  for (const [key, etags] of written) {
    const own = objects.filter((object) => object.key === key);
    const firsts = [...new Set(own.map(({ eTag }) => eTag!))];
    expect(etags.length).toBeGreaterThanOrEqual(2 * BURST_COUNT);
    expect(firsts.filter((etag) => etags.includes(etag))).toEqual(etags);
    const sequencers = [...new Set(own.map(({ sequencer }) => sequencer))];
    expect(sequencers).toEqual(sequencers.toSorted());
  }
  return problems;
}
