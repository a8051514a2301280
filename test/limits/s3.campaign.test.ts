/** No S3 request at its limits holds a main thread for long. */
import { expect, test } from "bun:test";
import { S3Client, type S3ClientRequest } from "../../src/engine/client/s3.ts";
import { times } from "../cluster/times.ts";
import { numbered, ProbedCluster, repeated } from "./turns.ts";

const live = new ProbedCluster({ runsMerge: true });
const MIB = 2 ** 20;
const VERSIONED = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

type More = Omit<S3ClientRequest, "method" | "path" | "query">;

/** `line` is the method and the path, with a query that needs no encoding. */
async function ask(line: string, more: More = {}, status = 2): Promise<string> {
  const [, method = "", path = "", search] = /^(\w+) ([^?]*)\??(.*)$/s.exec(line) ?? [];
  const url = live.node(0).s3;
  const query = Object.fromEntries(new URLSearchParams(search));
  const signed = new S3Client({ ...live.ready.s3, url }, 0).sign({ method, path, query, ...more });
  const { headers, target } = signed;
  const answer = await fetch(url + target, { method, headers, body: more.body ?? null });
  const text = await answer.text();
  if (answer.status === 503) return ask(line, more, status);
  if (Math.floor(answer.status / 100) !== status) throw new Error(`${line.slice(0, 80)}: ${text}`);
  return text;
}

const brief = (name: string, ...asked: Parameters<typeof ask>): Promise<string> =>
  live.mustBeBrief(name, () => ask(...asked));
const countIn = (xml: string, name: string): number => xml.split(`<${name}>`).length - 1;
const textIn = (xml: string, name: string): string => xml.split(new RegExp(`</?${name}>`))[1] ?? "";
/** XML, JSON and URLs all spell this character with several. */
const longKey = (at: number): string => numbered(at).padEnd(1_024, "\u0001");
const tagsXml = (count: number): string =>
  `<Tagging><TagSet>${repeated(count, (at) => `<Tag><Key>${numbered(at).padEnd(128, "é")}</Key><Value>${"é".repeat(256)}</Value></Tag>`)}</TagSet></Tagging>`;
const LARGEST_HEADERS = {
  "x-amz-meta-a": "m".repeat(2_000),
  "content-disposition": "d".repeat(6_000),
  "x-amz-tagging": repeated(
    10,
    (at) => `&${numbered(at).padEnd(128, "k")}=${"v".repeat(256)}`,
  ).slice(1),
};

test("listings, audit records and deletes of 1,000 long keys", async () => {
  await ask("PUT keys");
  await ask("PUT keys?versioning", { body: VERSIONED });
  await ask("PUT keys?cairn-audit");
  const more = { headers: LARGEST_HEADERS };
  await times(2_000, (at) => ask(`PUT keys/${longKey(at % 1_000)}`, { ...more, body: "x" }));
  await times(1_000, (at) => ask(`POST keys/${longKey(at)}?uploads`, more));
  for (const [query, element] of [
    ["list-type=2&fetch-owner=true", "Contents"],
    ["encoding-type=url", "Contents"],
    ["delimiter=%01", "CommonPrefixes"],
    ["versions", "Version"],
    ["versions&delimiter=%01", "CommonPrefixes"],
    ["uploads", "Upload"],
  ] as const)
    expect(countIn(await brief(`list ?${query}`, `GET keys?${query}`), element)).toBe(1_000);
  const records = await brief("a page of audit records", "GET keys?cairn-audit&from=0");
  expect(records.split("\n").length).toBeGreaterThan(100);
  await live.mustBeBrief("the size of a prefix", async () => {
    const answer = await fetch(`${live.admin(0)}/s3/usage?bucket=keys&prefix=0`);
    expect(await answer.json()).toMatchObject({ current: { count: 1_000 } });
  });

  const statement = (at: number) => ({
    Effect: "Deny",
    Principal: "*",
    Action: "s3:DeleteObject",
    Resource: `arn:aws:s3:::keys/*${numbered(at)}x`,
  });
  const Statement = Array.from({ length: 140 }, (_, at) => statement(at));
  const policy = JSON.stringify({ Version: "2012-10-17", Statement }).padEnd(20 * 1_024);
  await brief("put the largest policy", "PUT keys?policy", { body: policy });
  const body = `<Delete>${repeated(1_000, (at) => `<Object><Key>${longKey(at)}</Key></Object>`)}</Delete>`;
  const deleted = await brief("delete 1,000 keys under it", "POST keys?delete", { body });
  expect(countIn(deleted, "Deleted")).toBe(1_000);
  live.expectAllBrief();
});

test("XML bodies of 4 MiB that are refused", async () => {
  await ask("PUT xml");
  const id = textIn(await ask("POST xml/key?uploads"), "UploadId");
  const filled = (root: string, item: string, start = ""): More => ({
    body: `<${root}>${start}${item.repeat((4 * MIB - 100) / item.length)}</${root}>`,
  });
  const object = "<Object><Key>k</Key></Object>";
  await brief("delete too many keys", "POST xml?delete", filled("Delete", object), 4);
  await brief("delete empty elements", "POST xml?delete", filled("Delete", "<Object/>"), 4);
  await brief("delete references", "POST xml?delete", filled("Delete", "&#1;"), 4);
  const [line, root] = [`POST xml/key?uploadId=${id}`, "CompleteMultipartUpload"];
  await brief("complete empty elements", line, filled(root, "<Part/>"), 4);
  const part = "<Part><PartNumber>1</PartNumber><ETag>e</ETag></Part>";
  await brief("complete after a comment", line, filled(root, part, "<!-- -->"), 4);
  live.expectAllBrief();
});

test("the largest settings, and many buckets", async () => {
  await ask("PUT settings");
  const lifecycle = repeated(
    1_000,
    (at) =>
      `<Rule><ID>${numbered(at).padEnd(100, "i")}</ID><Status>Enabled</Status><Filter><Prefix>${numbered(at)}</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule>`,
  );
  const cors = repeated(
    100,
    (at) =>
      `<CORSRule>${repeated(12, (n) => `<AllowedOrigin>http://*.${at}.${n}</AllowedOrigin>`)}<AllowedMethod>GET</AllowedMethod></CORSRule>`,
  );
  for (const [name, body] of [
    ["lifecycle", `<LifecycleConfiguration>${lifecycle}</LifecycleConfiguration>`],
    ["cors", `<CORSConfiguration>${cors}</CORSConfiguration>`],
    ["tagging", tagsXml(50)],
  ] as const) {
    await brief(`put ?${name}`, `PUT settings?${name}`, { body });
    await brief(`get ?${name}`, `GET settings?${name}`);
  }
  const headers = { ...LARGEST_HEADERS, origin: "http://a.99.11" };
  await brief("put an object under them", "PUT settings/key", {
    headers,
    body: "x".repeat(65_536),
  });
  await brief("put its tags", "PUT settings/key?tagging", { body: tagsXml(10) });
  await times(10_000, (at) => ask(`PUT ${numbered(at).padEnd(63, "b")}`));
  expect(countIn(await brief("list 10,000 buckets", "GET "), "Bucket")).toBe(10_000);
  live.expectAllBrief();
});

test("an object of 10,000 parts", async () => {
  await ask("PUT parts");
  await ask("PUT parts/source", { body: new Uint8Array(5 * MIB) });
  const copyOf = (key: string): More => ({ headers: { "x-amz-copy-source": `parts/${key}` } });
  const upload = async (): Promise<{ line: string; body: string }> => {
    const line = `parts/key?uploadId=${textIn(await ask("POST parts/key?uploads"), "UploadId")}`;
    const parts = await times(10_000, async (at) => {
      const copied = await ask(`PUT ${line}&partNumber=${at + 1}`, copyOf("source"));
      return `<Part><PartNumber>${at + 1}</PartNumber><ETag>${textIn(copied, "ETag")}</ETag></Part>`;
    });
    return { line, body: `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>` };
  };
  const { line, body } = await upload();
  expect(countIn(await brief("list 1,000 parts", `GET ${line}`), "Part")).toBe(1_000);
  await live.mustBeBrief("the size of their upload", async () => {
    const answer = await fetch(`${live.admin(0)}/s3/usage?bucket=parts`);
    expect(await answer.json()).toMatchObject({ parts: { count: 10_000, bytes: 50_000 * MIB } });
  });
  expect(await brief("complete 10,000 parts", `POST ${line}`, { body })).toContain("-10000");
  await brief("complete them again", `POST ${line}`, { body });
  await brief("list the object's parts", "GET parts/key?attributes", {
    headers: { "x-amz-object-attributes": "ObjectParts" },
  });
  await live.mustBeBrief("begin to read the object", async () => {
    const url = live.node(0).s3;
    const client = new S3Client({ ...live.ready.s3, url }, 0);
    const { target, headers } = client.sign({ method: "GET", path: "parts/key" });
    const leaving = new AbortController();
    const answer = await fetch(url + target, { headers, signal: leaving.signal });
    let bytes = 0;
    // The lane makes the spans after the 64th.
    for await (const { length } of answer.body) {
      bytes += length;
      if (bytes > 70 * 5 * MIB) break;
    }
    expect([answer.status, bytes > 70 * 5 * MIB]).toEqual([200, true]);
    leaving.abort();
  });
  await brief("delete the object", "DELETE parts/key");
  await brief("abort 10,000 parts", `DELETE ${(await upload()).line}`);
  await ask("PUT parts/large", { body: new Uint8Array(256 * MIB) });
  await brief("copy an object", "PUT parts/copy", copyOf("large"));
  await brief("copy and encrypt it", "PUT parts/sealed", {
    headers: { ...copyOf("large").headers, "x-amz-server-side-encryption": "AES256" },
  });
  live.expectAllBrief();
});
