/** The sweep's client for the jobs that no tool has. It speaks etcd's API as JSON, to Cairn or to etcd. */
import { mkdirSync, writeFileSync } from "node:fs";

const TXN_PUTS = 100;
const [verb = "", ...words] = process.argv.slice(2);
const base64 = (text: string): string => Buffer.from(text).toBase64();
const rangeOf = (prefix: string) => ({ key: base64(prefix), range_end: base64(`${prefix}~`) });
const VALUE = base64(JSON.stringify({ kind: "Pod", labels: "tier=web,".repeat(30) }));

async function post(path: string, body: object): Promise<Response> {
  const url = `${process.env["JSON_URL"]}/v3/${path}`;
  const answer = await fetch(url, { method: "POST", body: JSON.stringify(body) });
  if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
  return answer;
}
const call = async (path: string, body: object) => (await post(path, body)).json();
const put = (key: string) => call("kv/put", { key: base64(key), value: VALUE });

async function repeat(count: number, atOnce: number, work: (at: number) => Promise<unknown>) {
  let next = 0;
  const client = async (): Promise<void> => {
    while (next < count) await work(next++);
  };
  await Promise.all(Array.from({ length: atOnce }, client));
}

/** Opens a watch, and returns a function that waits for so many events. */
async function watch(prefix: string, revision: number): Promise<(count: number) => Promise<void>> {
  const answer = await post("watch", {
    create_request: { ...rangeOf(prefix), start_revision: revision },
  });
  return async (count) => {
    let [seen, tail] = [0, ""];
    for await (const piece of answer.body!.pipeThrough(new TextDecoderStream())) {
      const parts = (tail + piece).split('"mod_revision"');
      seen += parts.length - 1;
      tail = parts.at(-1)!.slice(-20);
      if (seen >= count) return;
    }
    throw new Error(`the watch ended after ${seen} events`);
  };
}

const VERBS: Record<string, (...words: string[]) => Promise<unknown>> = {
  /** Prints the last revision, or the ID of the lease. */
  async fill(prefix, count, leased) {
    const lease = leased && (await call("lease/grant", { TTL: 3_600 })).ID;
    let revision = "";
    for (let from = 0; from < Number(count); from += TXN_PUTS) {
      const success = Array.from({ length: Math.min(TXN_PUTS, Number(count) - from) }, (_, at) => ({
        request_put: {
          key: base64(`${prefix}ns-${(from + at) % 37}/web-${from + at}`),
          value: VALUE,
          lease,
        },
      }));
      ({ revision } = (await call("kv/txn", { success })).header);
    }
    console.log(lease ? BigInt(lease).toString(16) : revision);
  },
  async list(prefix, limit, revision) {
    for (let { key } = rangeOf(prefix); ;) {
      const page = await call("kv/range", { ...rangeOf(prefix), key, limit, revision });
      if (!page.more) return;
      key = base64(`${atob(page.kvs.at(-1).key)}\0`);
    }
  },
  async pages(prefix) {
    for (let after = ""; ;) {
      const page = await fetch(`${process.env["ADMIN_URL"]}/kv/?prefix=${prefix}&after=${after}`);
      const last = JSON.parse((await page.text()).trimEnd().split("\n").at(-1)!);
      if (page.headers.get("x-cairn-more") !== "true") return;
      after = last.key;
    }
  },
  replay: async (prefix, count) => (await watch(prefix, 1))(Number(count)),
  async resume(count) {
    await repeat(Number(count), 16, (at) => put(`/resumed/${at}/key`));
    const watches = Array.from({ length: Number(count) }, async (_, at) => {
      await Bun.sleep(5 * at);
      await (await watch(`/resumed/${at}/`, 1))(1);
    });
    await Promise.all(watches);
  },
  async follow(watchCount, putCount) {
    const { revision } = (await put("/before")).header;
    const opening = Array.from({ length: Number(watchCount) }, () =>
      watch("/followed/", Number(revision) + 1),
    );
    const ends = (await Promise.all(opening)).map((untilSeen) => untilSeen(Number(putCount)));
    await Promise.all([...ends, repeat(Number(putCount), 4, (at) => put(`/followed/${at}`))]);
  },
  put: (count, atOnce = "16") => repeat(Number(count), Number(atOnce), (at) => put(`/put/${at}`)),
  get: (count) =>
    repeat(Number(count), 16, (at) => call("kv/range", { key: base64(`/put/${at}`) })),
  grant: (count) => repeat(Number(count), 16, () => call("lease/grant", { TTL: 3_600 })),
  add: (count) =>
    repeat(Number(count), 16, async (at) => {
      const answer = await fetch(`${process.env["LOG_URL"]}/add`, {
        method: "POST",
        body: `build ${at}`,
      });
      const text = await answer.text();
      if (!answer.ok) throw new Error(text);
    }),
  /** Writes random files of many sizes into ten folders. */
  async files(folder, count, bytesMax) {
    for (let at = 0; at < Number(count); at++) {
      mkdirSync(`${folder}/d${at % 10}`, { recursive: true });
      const bytes = new Uint8Array(1 + ((at * 7_919 * 131) % Number(bytesMax)));
      writeFileSync(`${folder}/d${at % 10}/file-${at}.bin`, crypto.getRandomValues(bytes));
    }
  },
};

await VERBS[verb]!(...words);
process.exit(0);
