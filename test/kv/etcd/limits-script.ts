/** The differential test's requests at and beyond etcd's default limits. A long answer is given by its hash. */
import type { MethodName } from "../../../src/engine/kv/etcd/proto.ts";
import { b64, type Client, type Json, prefix } from "./client.ts";
import { lineOf } from "./script.ts";

const WIDE_COUNT = 128 * 940;
const put = (key: string, value: string, lease = 0): Json => ({
  key: b64(key),
  value: b64(value),
  lease,
});
const puts = (count: number, putAt: (at: number) => Json): Json => ({
  success: Array.from({ length: count }, (_, at) => ({ request_put: putAt(at) })),
});

function brief(value: unknown): string {
  const line = lineOf(value);
  return line.length < 500
    ? line
    : `${line.slice(0, 200)} ${line.length} ${Bun.SHA256.hash(line, "hex")}`;
}

export async function* limitLinesOf(client: Client): AsyncGenerator<string> {
  let revision = 0;
  async function ask(what: string, name: MethodName, request: Json): Promise<string> {
    const answer = await client.call(name, request);
    revision = Number(answer["header"]?.revision ?? revision);
    if (name === "timeToLive") return `${what}: ${brief(answer["keys"]?.sort())}`;
    return `${what}: ${brief(answer)}`;
  }
  const fill = async (stem: string, lease = 0): Promise<void> => {
    for (let from = 0; from < WIDE_COUNT; from += 128)
      await ask(
        "",
        "txn",
        puts(128, (at) => put(`${stem}${from + at}`, `${at}`, lease)),
      );
  };
  async function watched(what: string, request: Json): Promise<string> {
    const stream = await client.watch({ ...request, prev_kv: true, start_revision: revision });
    await stream.until(({ events, fragment }) => events !== undefined && fragment !== true);
    stream.raw.close();
    return `${what}: ${brief(stream.events)}`;
  }

  for (const bytes of [1_048_577, 1_572_000, 1_573_000])
    yield await ask(`a value of ${bytes} bytes`, "put", {
      ...put("large", "v".repeat(bytes)),
      prev_kv: true,
    });
  yield await ask("that value in a transaction", "txn", {
    success: [{ request_range: { key: b64("large") } }],
  });
  for (const count of [128, 129])
    yield await ask(
      `${count} operations`,
      "txn",
      puts(count, (at) => put(`op${at}`, "v".repeat(10_000))),
    );
  for (let at = 0; at < 80; at++) await ask("", "put", put(`large/${at}`, "v".repeat(1_000_000)));
  yield await ask("a range of 80 MB", "range", prefix("large/"));
  yield await ask(
    "their replacement",
    "txn",
    puts(80, (at) => ({ ...put(`large/${at}`, ""), prev_kv: true })),
  );

  await fill("wide/");
  const all = prefix("wide/");
  const reads = [
    {},
    { limit: 1 },
    { count_only: true },
    { keys_only: true },
    { limit: 9, sort_order: "DESCEND", sort_target: "KEY" },
  ];
  for (const read of reads)
    yield await ask(`a wide range ${lineOf(read)}`, "range", { ...all, ...read });
  const success = reads.map((read) => ({ request_range: { ...all, ...read } }));
  yield await ask("the same in a transaction", "txn", { success });
  const around = [success[2], { request_delete_range: { ...all, prev_kv: true } }, success[2]];
  yield await ask("a wide delete", "txn", { success: around });
  yield await watched("its events", all);
  yield await watched("its events as fragments", { ...all, fragment: true });
  yield await ask("the keys before it", "range", { ...all, revision: revision - 1 });

  yield await ask("a lease", "grant", { ID: 7, TTL: 3_600 });
  await fill("leased/", 7);
  yield await ask("its keys", "timeToLive", { ID: 7, keys: true });
  yield await ask("its end", "revoke", { ID: 7 });
  yield await watched("its events", prefix("leased/"));
}
