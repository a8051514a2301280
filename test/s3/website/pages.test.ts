/** A bucket's website at the gateway, in this process: its setting, its hosts, and what a visitor gets. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import fixture from "../../../fixtures/formats/s3-v9-website/rows.json";
import { utf8 } from "../../../src/engine/base/bytes.ts";
import { addToOverlay } from "../../../src/engine/paxos/services/overlay.ts";
import { jsonToXml } from "../../../src/engine/s3/api/buckets/setting-json.ts";
import { editedWebsite } from "../../../src/engine/s3/api/website/edit.ts";
import { claimantOf } from "../../../src/engine/s3/metadata/website.ts";
import type { Keys } from "../cluster.ts";
import { Bench, statement } from "../identity/bench.ts";

const INDEX = { IndexDocument: { Suffix: "index.html" } };
const anyone = (effect: string, path: string, more = {}) =>
  statement(effect, "s3:GetObject", path, { Principal: "*", ...more });

class Site extends Bench {
  override sites = {
    domain: "sites.test",
    s3Domain: "s3.test",
    serviceHosts: () => ["alpha.test"],
    urlOf: (host: string) => `http://${host}:7108/`,
  };

  /** Each object holds its own name. */
  store(keys: string[], more = {}): void {
    for (const key of keys) this.master.put(key, { inline: utf8(key), ...more });
  }

  async set(website: object, bucket = "docs", keys: Keys = this.root): Promise<string> {
    const body = jsonToXml("WebsiteConfiguration", website);
    return this.code(keys, `PUT /${bucket}?website`, { body });
  }

  ask(path: string, headers = {}, method = "GET", host = "docs.sites.test") {
    return this.answer({ method, path, headers, body: "", host, port: "website" });
  }

  /** The status, with the location or the object that was served. */
  async visit(path: string, headers = {}, host?: string): Promise<string> {
    const { status, headers: got, body } = await this.ask(path, headers, "GET", host);
    const object = body instanceof Uint8Array ? Buffer.from(body).toString() : "";
    return `${status} ${got["location"] ?? object}`.trim();
  }

  async visits(expected: Record<string, string>): Promise<void> {
    const got = {};
    for (const path of Object.keys(expected)) got[path] = await this.visit(path);
    expect(got).toEqual(expected);
  }
}

async function publicSite(website: object = INDEX): Promise<Site> {
  const site = new Site();
  site.store(["index.html", "404.html", "a b/index.html", "a b/é.html", "inner/index.html"]);
  site.bucketPolicy(anyone("Allow", "docs/*"), anyone("Deny", "docs/inner/*"));
  expect(await site.set(website)).toBe("ok");
  return site;
}

test("a site serves pages and indexes, and leads a folder to its slash", async () => {
  await (await publicSite()).visits({
    "/": "200 index.html",
    "/?list-type=2&a=1&a=%zz": "200 index.html",
    "/index.html?acl&versionId=null&response-content-type=x": "200 index.html",
    "/a%20b/": "200 a b/index.html",
    "/a%20b/%C3%A9.html": "200 a b/é.html",
    "/a%20b?q=1": "302 /a%20b/?q=1",
    "/none": "404",
    "/none/": "404",
    "/%zz": "400",
    [`/${"k".repeat(1_020)}`]: "404",
    [`/${"k".repeat(1_025)}`]: "400",
  });
});

test("ranges, conditions and HEAD work as for objects, and nothing writes", async () => {
  const site = await publicSite({ ...INDEX, ErrorDocument: { Key: "404.html" } });
  expect(await site.visit("/", { range: "bytes=0-4" })).toBe("206 index");
  expect(await site.visit("/", { range: "bytes=99-" })).toBe("416");
  expect(await site.visit("/", { "if-none-match": '"e"' })).toBe("304");
  expect(await site.visit("/", { "if-match": '"other"' })).toBe("412");
  expect(await site.visit("/none", { range: "bytes=0-1", "if-none-match": '"e"' })).toBe(
    "404 404.html",
  );
  expect((await site.ask("/none")).headers).not.toHaveProperty("etag");
  const head = await site.ask("/", {}, "HEAD");
  expect([head.status, head.headers["content-length"], head.body]).toEqual([200, "10", undefined]);
  site.bucketPolicy(statement("Allow", "s3:*", "docs/*", { Principal: "*" }));
  for (const method of ["PUT", "POST", "DELETE"])
    expect((await site.ask("/index.html", {}, method)).status).toBe(405);
});

test("a site serves only what a stranger may read, and says why not to the operator alone", async () => {
  const site = await publicSite({ ...INDEX, ErrorDocument: { Key: "404.html" } });
  await site.visits({
    "/inner/": "403 404.html",
    "/inner/none": "403 404.html",
    "/inner": "404 404.html",
    "/x/../inner/index.html": "404 404.html",
  });
  await site.visit("/inner/");
  expect(site.denial?.refused).toMatchObject({ resource: "docs/inner/index.html" });
  expect(site.lines.at(-1)).toMatchObject({ message: "access refused", port: "website" });
  await site.set({ ...INDEX, ErrorDocument: { Key: "inner/index.html" } });
  await site.visits({ "/none": "404" });
  site.bucketPolicy(anyone("Allow", "docs/a b/*"));
  await site.visits({ "/": "403", "/none": "403", "/a%20b": "302 /a%20b/", "/a%20b/none": "404" });
  site.configure("publicAccessBlock", ["RestrictPublicBuckets"]);
  await site.visits({ "/a%20b/": "403", "/a%20b": "403" });
});

test("a site does not tell which names a condition on tags hides", async () => {
  const site = await publicSite();
  site.store(["draft"], { tags: [{ name: "state", value: "draft" }] });
  const Condition = { StringEquals: { "s3:ExistingObjectTag/state": "draft" } };
  site.bucketPolicy(anyone("Allow", "docs/*"), anyone("Deny", "docs/*", { Condition }));
  await site.visits({ "/": "200 index.html", "/draft": "403", "/none": "403" });
});

test("a site takes no credentials, keys or old versions", async () => {
  const site = await publicSite();
  const answer = site.answer.bind(site);
  site.answer = (request) =>
    answer({
      ...request,
      headers: { ...request.headers, host: "docs.sites.test" },
      port: "website",
    });
  expect((await site.send(site.root, "GET", "/inner/index.html")).status).toBe(403);
  site.answer = answer;
  const withKey = { "x-amz-server-side-encryption-customer-algorithm": "AES256" };
  expect(await site.visit("/", { authorization: "Basic eDp5", ...withKey })).toBe("200 index.html");
  site.master.setVersioning("Enabled");
  site.master.delete("index.html");
  await site.visits({ "/": "404", "/index.html?versionId=null": "404" });
});

test("rules and objects redirect", async () => {
  const rule = (Condition: object, Redirect: object) => ({ Condition, Redirect });
  const site = await publicSite({
    ...INDEX,
    RoutingRules: [
      rule({ KeyPrefixEquals: "old/" }, { ReplaceKeyPrefixWith: "" }),
      rule({ KeyPrefixEquals: "shop" }, { HostName: "shop.test", HttpRedirectCode: "307" }),
      rule({ KeyPrefixEquals: "gone" }, { Protocol: "https", ReplaceKeyWith: "/é?from=x" }),
      rule(
        { KeyPrefixEquals: "app/", HttpErrorCodeReturnedEquals: "404" },
        { ReplaceKeyPrefixWith: "#!/" },
      ),
    ],
  });
  const moved = (value: string) => ({
    headers: [{ name: "x-amz-website-redirect-location", value }],
  });
  site.store(["moved", "inner/moved"], moved("https://other.test/a b"));
  site.store(["odd"], moved("javascript:alert(1)"));
  site.store(["app/main.js"]);
  await site.visits({
    "/old/a%20b/?x": "301 /a%20b/?x",
    "/old//evil.test": "301 /%2Fevil.test",
    "/old/%5Cevil.test%0D%0Aa:b": "301 /%5Cevil.test%0D%0Aa%3Ab",
    "/shop/1": "307 //shop.test/shop/1",
    "/gone?x": "301 https://docs.sites.test/%C3%A9?from=x",
    "/app/main.js": "200 app/main.js",
    "/app/inbox": "301 /#!/inbox",
    "/app/invite?code=7": "301 /#!/invite?code=7",
    "/moved": "301 https://other.test/a%20b",
    "/inner/moved": "403",
    "/odd": "200 odd",
  });
  await site.set({ RedirectAllRequestsTo: { HostName: "www.test", Protocol: "https" } });
  await site.visits({ "/": "301 https://www.test/", "/a/b?c=<": "301 https://www.test/a/b?c=%3C" });
});

test("no request chooses the host of a redirect, or gets its text into a page", async () => {
  const RoutingRules = [
    { Condition: { KeyPrefixEquals: "old" }, Redirect: { ReplaceKeyPrefixWith: "" } },
  ];
  const site = await publicSite({ ...INDEX, RoutingRules });
  const pieces = "/ // \\ %2F %5C %0A %09 . .. ? # @ : <b> %3Cb%3E evil.test \xe9 %C3%A9".split(
    " ",
  );
  const text = fc.array(fc.constantFrom(...pieces), { maxLength: 6 }).map((each) => each.join(""));
  await fc.assert(
    fc.asyncProperty(fc.constantFrom("/old", "/"), text, async (start, rest) => {
      const { headers, text: page } = await site.ask(start + rest);
      const { location = "/" } = headers;
      expect(location).toMatch(/^[!-~]+$/);
      expect(new URL(location, "http://docs.sites.test/").host).toBe("docs.sites.test");
      const other = await site.ask("/", {}, "GET", `${rest}<b>`);
      expect([other.status, /<b>/.test(page + other.text)]).toEqual([404, false]);
    }),
    { numRuns: 300 },
  );
});

test("a host leads to one site, and an unknown one to 404", async () => {
  const site = await publicSite({ ...INDEX, Hosts: ["WWW.Example.test."] });
  const at = (host: string) => site.visit("/", {}, host);
  expect(await at("www.example.TEST.:7108")).toBe("200 index.html");
  for (const name of ["plain", "www.example.test", "named.test"])
    await site.send(site.root, "PUT", `/${name}`);
  for (const host of ["", "docs", "other.test", "plain.sites.test", "127.0.0.1", "a.".repeat(900)])
    expect(await at(host)).toBe("404");
  expect(await site.set({ ...INDEX, Hosts: ["www.example.test"] }, "plain")).toBe(
    "WebsiteHostTaken",
  );
  expect(await site.set(INDEX, "www.example.test")).toBe("WebsiteHostTaken");
  expect([await site.set(INDEX, "named.test"), await at("named.test")]).toEqual(["ok", "403"]);
  // S3's own clients know no hosts.
  expect([await site.set(INDEX), await at("www.example.test")]).toEqual(["ok", "200 index.html"]);
  expect((await site.access({ bucket: "docs", as: "" })).places[0].website.urls).toEqual([
    "http://www.example.test:7108/",
    "http://docs.sites.test:7108/",
  ]);
  await site.set({ ...INDEX, Hosts: [] });
  expect(await at("www.example.test")).toBe("404");
  expect(await site.set(INDEX, "www.example.test")).toBe("ok");
  await site.send(site.root, "DELETE", "/www.example.test");
  await site.send(site.root, "DELETE", "/named.test?website");
  for (const host of ["www.example.test", "named.test"])
    expect(claimantOf(site.master.rows, host)).toBeNull();
});

test("the leader refuses a host that another bucket has claimed on the way", async () => {
  const site = await publicSite();
  await site.send(site.root, "PUT", "/late");
  const website = { ...INDEX, Hosts: ["www.test"] };
  site.beforeCommit = () => site.configure("website", website);
  expect(await site.set(website, "late")).toBe("WebsiteHostTaken");
  expect(claimantOf(site.master.rows, "www.test")).toBe("docs");
});

test("a key for one bucket keeps its site's hosts, and takes no other", async () => {
  const site = await publicSite({ ...INDEX, Hosts: ["www.test"] });
  const [owner, writer] = [
    site.standalone("owner", ["docs:a"]),
    site.standalone("writer", ["docs:rwld"]),
  ];
  const claim = (host: string) => site.set({ ...INDEX, Hosts: [host] }, "docs", owner);
  expect([await claim("www.test"), await claim("other.test")]).toEqual(["ok", "AccessDenied"]);
  expect(await site.set(INDEX, "docs", writer)).toBe("AccessDenied");
  site.bucketPolicy(statement("Deny", "s3:*", "docs", { Principal: { AWS: "owner" } }));
  expect(await claim("www.test")).toBe("AccessDenied");
});

test("no site gets a name of the cluster, or another bucket's", async () => {
  const site = await publicSite();
  for (const host of [
    "alpha.test",
    "s3.test",
    "x.s3.test",
    "localhost",
    "x.sites.test",
    "10.0.0.1",
    "*.test",
    "a.test:80",
    "é.test",
  ])
    expect(await site.set({ ...INDEX, Hosts: [host] }), host).toBe("InvalidArgument");
  // A claim may be older than the settings that give its name to the cluster.
  site.configure("website", { ...INDEX, Hosts: ["alpha.test", "x.s3.test", "x.sites.test"] });
  for (const host of ["alpha.test", "x.s3.test", "x.sites.test"])
    expect(await site.visit("/", {}, host), host).toBe("404");
});

test("a setting reads back as it was put, and a wrong one is refused", async () => {
  const RoutingRules = [
    { Condition: { KeyPrefixEquals: "<&" }, Redirect: { ReplaceKeyPrefixWith: "" } },
    { Redirect: { HostName: "b.test" } },
  ];
  const website = { ...INDEX, ErrorDocument: { Key: "e" }, RoutingRules, Hosts: ["a.test"] };
  const site = await publicSite(website);
  const inner = (xml: string) => xml.replace(/^.*?<WebsiteConfiguration[^>]*>/s, "");
  const read = async () => inner((await site.send(site.root, "GET", "/docs?website")).text);
  const stored = inner(jsonToXml("WebsiteConfiguration", website));
  expect(await read()).toBe(stored);
  const redirecting = (Redirect: object) => ({ ...INDEX, RoutingRules: [{ Redirect }] });
  for (const wrong of [
    { ErrorDocument: { Key: "e" } },
    { IndexDocument: { Suffix: "a/index.html" } },
    { ...INDEX, RedirectAllRequestsTo: { HostName: "a.test" } },
    { RedirectAllRequestsTo: { Protocol: "https" } },
    { RedirectAllRequestsTo: { HostName: "a.test\r\nset-cookie: a" } },
    redirecting({ Protocol: "javascript" }),
    redirecting({ HttpRedirectCode: "200" }),
    redirecting({ ReplaceKeyWith: "a", ReplaceKeyPrefixWith: "b" }),
    { ...INDEX, RoutingRules: Array(51).fill(RoutingRules[1]) },
    { ...INDEX, Hosts: Array.from({ length: 21 }, (_, at) => `h${at}.test`) },
  ])
    expect(await site.set(wrong), JSON.stringify(wrong)).toBe("InvalidArgument");
  expect(await site.set({ IndexDocument: [{ Suffix: "a" }, { Suffix: "b" }] })).toBe(
    "MalformedXML",
  );
  expect(await read()).toBe(stored);
  expect(await site.code(site.root, "DELETE /docs?website")).toBe("ok");
  expect(await site.code(site.root, "GET /docs?website")).toBe("NoSuchWebsiteConfiguration");
});

test("format 9 of S3: a stored site is served by its host", async () => {
  const site = new Site();
  const ops = fixture.map(({ key, value }) => ({
    op: "put",
    key: Uint8Array.fromHex(key),
    value: Uint8Array.fromHex(value),
  }));
  addToOverlay(site.master.layer, 1, ops);
  site.store(["index.html"]);
  site.bucketPolicy(anyone("Allow", "docs/*"));
  expect(await site.visit("/", {}, "www.example.test")).toBe("200 index.html");
  expect(await site.visit("/old/", {}, "www.example.test")).toBe("301 /new/");
});

test("an edit changes only the parts that it names", () => {
  const RoutingRules = [{ Redirect: { HostName: "b.test" } }];
  const old = { IndexDocument: { Suffix: "a.html" }, ErrorDocument: { Key: "e" }, RoutingRules };
  expect(editedWebsite(null, { error: "/e" })).toEqual({ ...INDEX, ErrorDocument: { Key: "e" } });
  expect(editedWebsite(old, { hosts: "a.test, b.test" })).toEqual({
    ...old,
    Hosts: ["a.test", "b.test"],
  });
  expect(editedWebsite(old, { error: "" })).toEqual({
    IndexDocument: old.IndexDocument,
    RoutingRules,
  });
  const redirect = { RedirectAllRequestsTo: { HostName: "a.test", Protocol: "https" } };
  expect(editedWebsite(old, { redirectTo: "https://a.test/" })).toEqual(redirect);
  expect(editedWebsite(redirect, { hosts: "" })).toEqual({ ...redirect, Hosts: [] });
  expect(editedWebsite(redirect, { index: "index.html" })).toEqual(INDEX);
});
