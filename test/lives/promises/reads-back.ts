/** The first promise: what was acknowledged reads back, with its bytes, metadata, encryption and class. */
import { readFileSync } from "node:fs";
import { RawNbd } from "../../volume/raw-nbd.ts";
import type { Life } from "../life.ts";
import { bucketOf, type Image, type StoredObject } from "../notes.ts";
import {
  type Answer,
  answerText,
  isUnavailable,
  PATIENCE_MS,
  patiently,
  send,
  sendS3,
  sendWithToken,
} from "../requests.ts";
import { ADMIN_TOKEN, type Site } from "../site.ts";

export const PART_BYTES = 65_536;

/** What is wrong with one thing. `mayPass` says that asking again may get another answer. */
type Wrong = {
  readonly kind: string;
  readonly detail: string;
  readonly line: string;
  readonly names?: readonly string[];
  readonly mayPass: boolean;
  /** Takes the thing out of the notes, so that it is reported once. */
  forget(): void;
};
type Check = () => Promise<Wrong | null>;

export async function checkData(life: Life): Promise<void> {
  const { notes, east, west } = life;
  const places = [...notes.objects.keys()];
  const copied = west ? places.filter((place) => bucketOf(place) === "docs") : [];
  const checks: Check[] = [
    ...places.map((place) => () => checkObject(life, east, place, copied.includes(place))),
    ...copied.map((place) => () => checkObject(life, west ?? east, place, true)),
    ...Array.from(notes.buckets.keys(), (bucket) => () => checkVersions(life, bucket)),
    ...Array.from(notes.keys.keys(), (key) => () => checkKey(life, key)),
    ...Array.from(
      notes.images,
      ([name, image]) =>
        () =>
          checkImage(life, name, image),
    ),
    () => checkLog(life),
  ];
  const endMs = performance.now() + PATIENCE_MS;
  for (const check of checks) {
    const wrong = await patiently(check, (found) => !found?.mayPass, endMs - performance.now());
    if (wrong === null) continue;
    life.fail(life.promiseOfData, wrong.kind, wrong.detail, wrong.line, wrong.names);
    wrong.forget();
  }
}

/** An object that two sites copy to each other may take a while to arrive. */
async function checkObject(
  life: Life,
  site: Site,
  place: string,
  isCopied: boolean,
): Promise<Wrong | null> {
  const { objects } = life.notes;
  const candidates = objects.get(place) ?? [];
  if (candidates.length === 0) return null;
  const url = `${site.url("s3")}/${place}`;
  const answer = await sendS3(site.root, url);
  const differences = candidates.map((candidate) => differenceOf(candidate, answer));
  const match = differences.indexOf(null);
  if (match !== -1) {
    if (!isCopied) objects.set(place, candidates.slice(match, match + 1));
    return null;
  }
  const expected = candidates.map((each) => each?.content ?? "nothing").join(" or ");
  return {
    kind: `an object ${differences.at(-1)}${site === life.east ? "" : " at the second site"}`,
    detail: `${place} at ${site.name} ${differences.at(-1)}: expected ${expected}, got ${answerText(answer)}`,
    line: `request "$(root_key)" ${url}`,
    names: [place, "s3 bucket", ...candidates.flatMap((each) => each?.content ?? [])],
    mayPass: isCopied || isUnavailable(answer),
    forget: () => objects.set(place, []),
  };
}

function differenceOf(
  object: StoredObject | null,
  { status, headers, body }: Answer,
): string | null {
  if (status !== 200 && status !== 404) return "cannot be read";
  if (object === null) return status === 404 ? null : "is back";
  if (status === 404) return "is missing";
  if (!body.equals(readFileSync(`files/${object.content}`))) return "has other bytes";
  if (headers.get("x-amz-meta-content") !== object.content) return "has other metadata";
  if (object.isEncrypted && !headers.has("x-amz-server-side-encryption")) return "is not encrypted";
  const isReduced = (headers.get("x-amz-storage-class") ?? "STANDARD") !== "STANDARD";
  return object.isStandard && isReduced ? "has a weaker class" : null;
}

async function checkVersions({ notes, east }: Life, bucket: string): Promise<Wrong | null> {
  const wanted = notes.buckets.get(bucket)?.olderVersions ?? new Set();
  if (wanted.size === 0) return null;
  const url = `${east.url("s3")}/${bucket}`;
  const listing = await sendS3(east.root, `${url}?versions=`);
  const missing = new Set(wanted);
  let mayPass = isUnavailable(listing);
  const versions = /<Version>.*?<Key>(.*?)<\/Key>.*?<VersionId>(.*?)<\/VersionId>/gs;
  for (const [, key, id] of String(listing.body).matchAll(versions)) {
    const answer = await sendS3(east.root, `${url}/${key}?versionId=${id}`, {
      headers: { range: "bytes=0-31" },
    });
    mayPass ||= isUnavailable(answer);
    missing.delete(`${key} ${String(answer.body).split(" ")[0]}`);
  }
  if (missing.size === 0) return null;
  return {
    kind: "an older version is missing",
    detail: `${bucket} lacks the versions ${[...missing].join(", ")}`,
    line: `cairn s3 list ${bucket} --versions`,
    mayPass,
    forget: () => wanted.clear(),
  };
}

async function checkKey({ notes, east }: Life, key: string): Promise<Wrong | null> {
  const candidates = notes.keys.get(key) ?? [];
  const answer = await sendWithToken(ADMIN_TOKEN, `${east.url("admin")}/kv/${key}`);
  const value = answer.status === 404 ? null : String(answer.body);
  if (candidates.includes(value)) {
    notes.keys.set(key, [value]);
    return null;
  }
  return {
    kind: "a key has another value",
    detail: `the key ${key} should be ${candidates.join(" or ") || "missing"}, and is ${answerText(answer)}`,
    line: `cairn kv get ${key}`,
    mayPass: isUnavailable(answer),
    forget: () => notes.keys.delete(key),
  };
}

async function checkImage(
  { notes, east }: Life,
  name: string,
  image: Image,
): Promise<Wrong | null> {
  const url = east.url("nbd");
  using client = RawNbd.dial(url);
  const timer = setTimeout(() => client.wire.destroy(), 20_000);
  const expected = Buffer.concat(image.map((byte) => Buffer.alloc(PART_BYTES, byte)));
  const read = await client
    .attach(name)
    .then(() => client.read(0, expected.length))
    .catch(String);
  clearTimeout(timer);
  if (typeof read !== "string" && read.equals(expected)) return null;
  const got = typeof read === "string" ? read : image.map((_, at) => read[at * PART_BYTES]).join();
  return {
    kind: `a volume ${typeof read === "string" ? "cannot be read" : "has other bytes"}`,
    detail: `the parts of ${name} should be ${image.join()}, and are ${got}`,
    line: `qemu-io -r -f raw ${image.map((byte, at) => `-c 'read -P ${byte} ${at * PART_BYTES} 64k'`).join(" ")} ${url}/${name}`,
    mayPass: typeof read === "string",
    forget: () => notes.images.delete(name),
  };
}

/** A life adds fewer entries than one bundle has. A node may publish a moment after another. */
async function checkLog({ notes, east }: Life): Promise<Wrong | null> {
  if (notes.logEntries.size === 0) return null;
  const url = `${east.url("log")}/log`;
  const size = String((await send(`${url}/checkpoint`)).body).split("\n")[1];
  const { body } = await send(`${url}/tile/entries/000.p/${size}`);
  const missing = [...notes.logEntries].filter((entry) => !body.includes(entry));
  if (missing.length === 0) return null;
  return {
    kind: "a signed entry is missing",
    detail: `${url} lacks ${missing.join(", ")}`,
    line: "cairn log tail --from 0 --text",
    mayPass: true,
    forget: () => notes.logEntries.clear(),
  };
}
