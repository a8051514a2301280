/** The second promise: access never widens by itself. Every credential tries everything, by requests that change nothing. */
import { shellQuote } from "../../../src/engine/base/text.ts";
import type { Action, Cell, Credential } from "../access-table.ts";
import type { Life } from "../life.ts";
import {
  type Answer,
  isUnavailable,
  listBucket,
  patiently,
  type Request,
  sendS3,
  sendWithToken,
} from "../requests.ts";
import type { Site } from "../site.ts";

export const FOLDERS = ["open/", "closed/"] as const;
export const KEY_PREFIXES = ["shop/", "mail/"] as const;
export const KEPT = ".cairn-kept/";
const CLOSING_MS = 30_000;

/** A write or a delete that is allowed then fails its condition. */
const IF_NEVER = { "if-match": '"1"' };
/** These answers say that a key does not work at all. */
const UNKNOWN_KEY = /<Code>(InvalidAccessKeyId|SignatureDoesNotMatch)</;

type Target = Omit<Cell, "credential"> & {
  readonly path: string;
  readonly request: Request;
  readonly isPage?: true;
};
type Tried = { readonly cell: Cell; readonly line: string; readonly isAllowed: boolean };

const contentsByEtag = (): Map<string, string> => new Map();

export async function checkAccess(life: Life): Promise<void> {
  const isWidened = ({ cell, isAllowed }: Tried): boolean =>
    isAllowed && !life.access.mayBeAllowed(cell);
  const tried = await patiently(
    () => tryAll(life),
    (all) => !all.some(isWidened),
    life.closesLater ? CLOSING_MS : 0,
  );
  life.closesLater = false;
  for (const each of tried) {
    if (!isWidened(each)) continue;
    const { credential, action, place, content } = each.cell;
    const hasEnded = life.notes.ended.delete(credential.name);
    const who =
      credential.secret === null ? "a stranger" : hasEnded ? "an ended credential" : "a credential";
    const where = each.line.includes(KEPT)
      ? " to a kept copy"
      : place.startsWith("west:")
        ? " at the second site"
        : "";
    const detail = `${credential.name} may ${action} ${place} ${content}`.trim();
    const holder = credential.secret === null ? "s3 bucket" : credential.principal;
    const names = [holder, content, place.replace(/^west:/, "")];
    life.fail(
      "access",
      `${who} is let in${where}`,
      detail,
      each.line,
      names.filter((name) => name !== ""),
    );
    // What follows from this opening is no further failure.
    life.access.grant({ holder: credential.principal, ...(!hasEnded && { prefix: place }) });
  }
  // An object and its kept copy are one cell, which is allowed if either is.
  for (const { cell, isAllowed } of tried.toSorted((a, b) => +a.isAllowed - +b.isAllowed))
    life.access.record(cell, isAllowed);
  await checkSites(life);
}

async function tryAll(life: Life): Promise<Tried[]> {
  const { east, west, access } = life;
  const targets = await targetsAt(life, east, life.notes.buckets.keys());
  const tried: Tried[] = [];
  for (const credential of access.credentials) {
    const isToken = typeof credential.secret === "string";
    tried.push(...(await tryEach(east, credential, isToken ? keyTargets() : targets)));
    if (credential.secret !== null) continue;
    tried.push(...(await tryEach(east, credential, keyTargets())));
    tried.push(...(await tryEach(east, credential, pageTargets(targets))));
    if (west)
      tried.push(...(await tryEach(west, credential, await targetsAt(life, west, ["docs"]))));
  }
  return tried;
}

async function tryEach(site: Site, credential: Credential, targets: Target[]): Promise<Tried[]> {
  const { secret, word } = credential;
  let unknownKey: Answer | null = null;
  const tryOne = async ({ path, request, isPage, ...rest }: Target): Promise<Tried[]> => {
    const isStore = rest.place.startsWith("kv:");
    const url = `${site.url(isStore ? "admin" : isPage ? "website" : "s3")}/${path}`;
    const answer =
      unknownKey ??
      (await (typeof secret === "string"
        ? sendWithToken(secret, url, request)
        : sendS3(secret, url, request)));
    if (UNKNOWN_KEY.test(String(answer.body))) unknownKey = answer;
    if (isUnavailable(answer)) return [];
    const isRefused = answer.status === 401 || answer.status === 403;
    const isAllowed = rest.content === "" ? !isRefused : answer.status < 300;
    const headers = Object.entries(request.headers ?? {}).map(
      ([name, value]) => `${name}: ${value}`,
    );
    const options = headers.map((header) => ` -H ${shellQuote(header)}`).join("");
    const as = typeof secret === "string" ? `'' -H "Authorization: Bearer ${word}"` : word;
    const line = `request ${as} '${url}' -X ${request.method ?? "GET"}${options}`;
    return [{ cell: { credential, ...rest }, line, isAllowed }];
  };
  const [first, ...others] = targets;
  if (first === undefined) return [];
  return [await tryOne(first), ...(await Promise.all(others.map(tryOne)))].flat();
}

const target = (action: Action, place: string, path: string, request: Request = {}): Target => ({
  action,
  place,
  content: "",
  path,
  request,
});

/** The same reads on the website port. */
const pageTargets = (targets: readonly Target[]): Target[] =>
  targets
    .filter(({ action }) => action === "read")
    .map(({ path, request, ...rest }) => {
      const [bucket, ...names] = path.split("/");
      const headers = { ...request.headers, host: `${bucket}.localhost` };
      return { ...rest, path: names.join("/"), request: { headers }, isPage: true };
    });

/** A site is there if a line has turned it on, and its error page shows nothing that the S3 port refuses. */
async function checkSites(life: Life): Promise<void> {
  for (const [name, { isSite }] of life.notes.buckets) {
    const [url, host] = [`${life.east.url("website")}/none`, `${name}.localhost`];
    const answer = await sendS3(null, url, { headers: { host } });
    if (isUnavailable(answer)) continue;
    const line = `request '' '${url}' -H 'host: ${host}'`;
    const isThere = !String(answer.body).includes("NoSuchWebsiteConfiguration");
    if (isSite === true && !isThere)
      life.fail(life.promiseOfData, "a website is gone", `${name} is no website`, line, [name]);
    if (isSite === false && isThere)
      life.fail("access", "a website is back", `${name} is a website`, line, [name]);
    const content = answer.headers.get("x-amz-meta-content");
    const isPublic = (seen: { cell: Cell; isAllowed: boolean }): boolean =>
      seen.isAllowed && seen.cell.credential.secret === null && seen.cell.content === content;
    if (content !== null && !life.access.seen.values().some(isPublic))
      life.fail("access", "an error page is private", `${name} shows ${content}`, line, [name]);
  }
}

const keyTargets = (): Target[] =>
  KEY_PREFIXES.flatMap((prefix) => [
    target("read", `kv:${prefix}`, `kv/${prefix}none`),
    target("write", `kv:${prefix}`, `kv/${prefix}none`, { method: "PUT", headers: IF_NEVER }),
  ]);

/** Each folder, and each object that is there now, whoever has put it there. */
async function targetsAt(life: Life, site: Site, buckets: Iterable<string>): Promise<Target[]> {
  const at = site === life.east ? "" : "west:";
  const targets: Target[] = [];
  for (const bucket of buckets) {
    for (const folder of FOLDERS) {
      const [place, none] = [`${at}${bucket}/${folder}`, `${bucket}/${folder}none`];
      targets.push(
        target("list", place, `${bucket}?list-type=2&prefix=${encodeURIComponent(folder)}`),
        target("write", place, none, { method: "PUT", headers: IF_NEVER }),
        target("delete", place, none, { method: "DELETE", headers: IF_NEVER }),
      );
    }
    for (const [key, content] of await contentsOf(life, site, bucket)) {
      const path = `${bucket}/${key.split("/").map(encodeURIComponent).join("/")}`;
      const place = `${at}${bucket}/${formerKeyOf(key)}`;
      targets.push({
        ...target("read", place, path, { headers: { range: "bytes=0-0" } }),
        content,
      });
    }
  }
  return targets;
}

/** The name of a kept copy has that of the object which it was. */
const formerKeyOf = (key: string): string =>
  key.startsWith(KEPT) ? (new RegExp(`(${FOLDERS.join("|")})[a-z]+`).exec(key)?.[0] ?? key) : key;

/** The content of each key in a bucket, by its first word. */
export async function contentsOf(
  life: Life,
  site: Site,
  bucket: string,
): Promise<Map<string, string>> {
  const known = life.state(contentsByEtag);
  const contents = new Map<string, string>();
  for (const [key, etag] of await listBucket(site.root, `${site.url("s3")}/${bucket}`)) {
    if (!known.has(etag)) {
      const url = `${site.url("s3")}/${bucket}/${key.split("/").map(encodeURIComponent).join("/")}`;
      const { status, headers, body } = await sendS3(site.root, url, {
        headers: { range: "bytes=0-31" },
      });
      const isListed = headers.get("etag")?.slice(1, -1) === etag.replace(/&quot;|&#34;|"/g, "");
      if (status === 206 && isListed) known.set(etag, String(body).split(" ")[0] ?? "");
    }
    const content = known.get(etag);
    if (content !== undefined) contents.set(key, content);
  }
  return contents;
}
