/**
 * Clients fill a disk of fixed size, delete everything, and fill it again. Nobody runs a command, and
 * each round stores as much as the first.
 */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { eventually } from "../cluster/eventually.ts";
import { isCampaignTier } from "../cluster/rounds.ts";
import { b64, Client, prefix } from "../kv/etcd/client.ts";
import { COMPILED, type Ready, type ReadyNode } from "../node/up-bench.ts";
import { outcomeOf, randomBytes, sdkAt } from "../s3/cluster.ts";
import { CMD, ENOSPC, FLAG, MIB, RawNbd } from "../volume/raw-nbd.ts";
import { canMount, onSmallDisk } from "./small-disk.ts";

const ROUNDS = isCampaignTier ? 20 : 2;
const DISK_MIB = 160;
/** A later round may store this much less than the first, since the node's own records vary. */
const NOISE_BYTES = MIB;
const GIVE_UP_MS = 90_000;
const CLIENTS = 4;

type Service = Disposable & {
  readonly itemBytes: number;
  /** Stores an item. Returns false if it is refused for lack of space. */
  put(item: number): Promise<boolean>;
  /** Deletes the items below this number. */
  clear(count: number): Promise<void>;
};

async function objects(ready: Ready, itemBytes: number): Promise<Service> {
  const [s3, Bucket, Body] = [sdkAt({ ready }, 0), `size${itemBytes}`, randomBytes(itemBytes)];
  await s3.createBucket({ Bucket });
  return {
    itemBytes,
    async put(item) {
      const outcome = await outcomeOf(s3.putObject({ Bucket, Key: `${item}`, Body }));
      expect(outcome).toMatch(/^ok$|InsufficientStorage/);
      return outcome === "ok";
    },
    async clear(count) {
      for (let from = 0; from < count; from += 1_000) {
        const Objects = Array.from({ length: 1_000 }, (_, at) => ({ Key: `${from + at}` }));
        expect((await s3.deleteObjects({ Bucket, Delete: { Objects } })).Errors).toBeUndefined();
      }
    },
    [Symbol.dispose]: () => s3.destroy(),
  };
}

function keys({ etcd }: ReadyNode): Service {
  const [client, itemBytes] = [new Client(etcd), 100_000];
  const value = Buffer.from(randomBytes(itemBytes)).toString("base64");
  return {
    itemBytes,
    async put(item) {
      const { code = 0 } = await client.call("put", { key: b64(`item/${item}`), value });
      expect([0, 8]).toContain(code);
      return code === 0;
    },
    async clear() {
      expect(await client.call("delete", prefix("item/"))).toHaveProperty("header");
    },
    [Symbol.dispose]: () => client[Symbol.dispose](),
  };
}

async function blocks({ admin, pid, dir }: ReadyNode): Promise<Service> {
  const words = ["volume", "create", "disk", "--size", "1G", "--cluster", admin];
  expect(await Bun.spawn([...COMPILED, ...words], { stdout: "ignore" }).exited).toBe(0);
  const config = readFileSync(`/proc/${pid}/root${dir}/config.toml`, "utf8");
  const { listen } = Bun.TOML.parse(config) as { listen: { nbd: string } };
  const [nbd, payload] = [
    await RawNbd.dial(`nbd://${listen.nbd}`).attach("disk"),
    randomBytes(MIB),
  ];
  return {
    itemBytes: MIB,
    async put(item) {
      const write = { type: CMD.write, offset: item * MIB, payload, flags: FLAG.fua };
      const { error } = await nbd.ask(write);
      expect([0, ENOSPC]).toContain(error);
      return error === 0;
    },
    async clear(count) {
      expect((await nbd.ask({ type: CMD.trim, offset: 0, length: count * MIB })).error).toBe(0);
      await nbd.flush();
    },
    [Symbol.dispose]: () => nbd[Symbol.dispose](),
  };
}

/** Stores `wanted` items, however long each is refused, and then more until a refusal. Then it deletes them. */
async function round(service: Service, wanted: number) {
  let [next, stored, longestMs] = [0, wanted, 0];
  const insist = async (): Promise<void> => {
    while (next < wanted) {
      const [item, beganMs] = [next++, performance.now()];
      const describe = (): string => `item ${item} of ${wanted} is still refused`;
      await eventually(() => service.put(item), Boolean, GIVE_UP_MS, describe);
      longestMs = Math.max(longestMs, performance.now() - beganMs);
    }
  };
  const topUp = async (): Promise<void> => {
    while (await service.put(next++)) stored++;
  };
  for (const client of [insist, topUp]) await Promise.all(Array.from({ length: CLIENTS }, client));
  await service.clear(next);
  return { stored, longestMs };
}

const SERVICES: Record<string, (ready: Ready) => Promise<Service> | Service> = {
  "small objects": (ready) => objects(ready, 60 * 1_024),
  "large objects": (ready) => objects(ready, 2 * MIB),
  keys: ({ nodes }) => keys(nodes[0]!),
  "a volume": ({ nodes }) => blocks(nodes[0]!),
};

for (const [name, open] of Object.entries(SERVICES))
  test.skipIf(!canMount)(
    `${name} can fill a disk again and again (unshare)`,
    async () => {
      await using bench = await onSmallDisk(DISK_MIB);
      const { ready } = await bench.up("--nodes", "1", "--no-merge");
      using service = await open(ready);
      // The store can refuse for a moment while it frees pages, and the machine's load decides when.
      const rounds = [await round(service, Math.ceil((DISK_MIB * MIB) / 4 / service.itemBytes))];
      const first = rounds[0]!.stored;
      expect((first * service.itemBytes) / MIB).toBeWithin(DISK_MIB / 4, DISK_MIB);
      // Each client's last item may have fitted only by chance.
      const wanted = first - Math.max(CLIENTS, Math.ceil(NOISE_BYTES / service.itemBytes));
      while (rounds.length < ROUNDS) rounds.push(await round(service, wanted));
      const counts = rounds.map(({ stored }) => stored).join(" ");
      const waitMs = Math.round(Math.max(...rounds.map(({ longestMs }) => longestMs)));
      console.log(`note: ${name}: ${counts} items; the longest wait for space was ${waitMs} ms`);
    },
    (ROUNDS + 1) * GIVE_UP_MS,
  );
