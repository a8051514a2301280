/** Which tokens of a provider are accepted, and what a node asks of the provider. */
import { expect, test } from "bun:test";
import { SignJWT, UnsecuredJWT } from "jose";
import { SignInBench } from "./sign-in-bench.ts";
import { TokenMaker, webRequest } from "./token-maker.ts";

const READS = { policy: "readonly" };
const inSeconds = (seconds: number): number => Math.floor(Date.now() / 1_000) + seconds;
const fetchesOf = ({ requests }: TokenMaker): number =>
  requests.filter(([path]) => path === "/keys").length;

test("a token with a wrong issuer, audience, algorithm, key or time is refused, and the log says which", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const stranger = await new TokenMaker(maker.url).addKey();
  const good = { ...READS, iss: maker.url, aud: "cairn", sub: "ada", exp: inSeconds(300) };
  const withPublicKey = new SignJWT(good)
    .setProtectedHeader({ alg: "HS256", kid: maker.keys[0].kid })
    .sign(Buffer.from(JSON.stringify(maker.keys[0].jwk)));
  const planted = { jwk: stranger.keys[0].jwk, jku: "https://stranger.test/keys" };
  const invalid = "InvalidIdentityToken";
  for (const [token, code, word] of [
    [maker.token({ ...READS, iss: "https://other.test" }), invalid, "issuer"],
    [maker.token({ ...READS, aud: ["other"], azp: "cairn" }), invalid, "audience"],
    [maker.token({ ...READS, aud: undefined }), invalid, "audience"],
    [withPublicKey, invalid, "algorithm"],
    [new UnsecuredJWT(good).encode(), invalid, "algorithm"],
    [stranger.token(READS, planted), invalid, "key is not among"],
    [stranger.token(READS, { kid: maker.keys[0].kid }), invalid, "signature"],
    [maker.token({ ...READS, exp: inSeconds(-1) }), "ExpiredTokenException", "expired"],
    [maker.token({ ...READS, exp: undefined }), invalid, "exp is missing"],
    [maker.token({ ...READS, nbf: inSeconds(120) }), invalid, "claim nbf"],
    [maker.token({ ...READS, iat: inSeconds(120) }), invalid, "claim iat"],
    [maker.token({ ...READS, sub: "" }), invalid, "sub is missing"],
    [maker.token({ ...READS, sub: "a\nb" }), invalid, "sub is missing"],
    [maker.token({ ...READS, name: "x".repeat(20_000) }), invalid, "20000 bytes"],
    [maker.token({ ...READS, groups: Array(1_001).fill("") }), invalid, "1000 values"],
    ["opaque", invalid, "not a signed JWT"],
    [maker.token(), "AccessDenied", "has no claim"],
    [maker.token({ policy: "typo" }), "AccessDenied", "no existing policy"],
  ]) {
    expect([word, (await bench.exchange(token)).code]).toEqual([word, code]);
    expect(bench.logged.at(-1)).toContain(word);
  }
  const early = { ...READS, aud: ["other", "cairn"], nbf: inSeconds(10) };
  expect((await bench.exchange(maker.token(early))).code).toBe("ok");
  await bench.declare({ issuers: { corp: { acceptsAzp: true } } });
  expect((await bench.exchange(maker.token({ ...READS, aud: "x", azp: "cairn" }))).code).toBe("ok");
  const unaddressed = maker.token({ ...READS, aud: undefined, azp: "cairn" });
  expect((await bench.exchange(unaddressed)).code).toBe(invalid);
});

test("a token's times are judged by the voters' clocks", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  bench.aheadMs = 600_000;
  expect((await bench.exchange(maker.token(READS))).code).toBe("ExpiredTokenException");
});

test("a new key works at once, unknown keys share their fetches, and a withdrawn key ends", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  const old = await maker.token(READS);
  expect((await bench.exchange(old)).code).toBe("ok");
  const unknown = await maker.token(READS, { kid: "unknown" });
  const startMs = bench.monotonicMs;
  await Promise.all(Array.from({ length: 20 }, () => bench.exchange(unknown)));
  expect(fetchesOf(maker)).toBeLessThanOrEqual(2 + (bench.monotonicMs - startMs) / 5_000);
  expect(bench.monotonicMs - startMs).toBeGreaterThan(4_000);
  await maker.addKey("RS256");
  expect((await bench.exchange(maker.token(READS))).code).toBe("ok");
  await maker.addKey();
  expect((await bench.exchange(maker.token(READS, { kid: undefined }))).code).toBe("ok");
  maker.keys.shift();
  expect((await bench.exchange(old)).code).toBe("ok");
  bench.monotonicMs += 600_000;
  expect((await bench.exchange(old)).code).toBe("InvalidIdentityToken");
});

test("cached keys work while their provider is down, and a provider that hangs holds up no other", async () => {
  const bench = new SignInBench();
  const [stuck, maker] = [await bench.issuer("a-stuck"), await bench.issuer()];
  stuck.fault = () => new Promise(() => {});
  expect((await bench.exchange(maker.token(READS))).code).toBe("ok");
  const token = await stuck.token(READS);
  const waiting = Array.from({ length: 101 }, () => bench.exchange(token));
  expect((await Promise.race(waiting)).code).toBe("Throttling");
  maker.fault = () => new Response("<html>", { status: 502 });
  bench.monotonicMs += 600_000;
  expect((await bench.exchange(maker.token(READS))).code).toBe("ok");
  await maker.addKey();
  const refused = await bench.exchange(maker.token(READS));
  expect([refused.code, refused.text.includes("corp.test")]).toEqual([
    "IDPCommunicationError",
    false,
  ]);
  expect(bench.logged.at(-1)).toContain("status 502");
});

test("a bearer token goes only to the configured address, and HTTPS never leads to HTTP", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer("corp", { bearerToken: "pass" });
  const others = ["https://keys.test", "http://keys.test"].map((url) =>
    Object.assign(new TokenMaker(url), { keys: maker.keys }),
  );
  bench.makers.push(...others);
  maker.metadata = { jwks_uri: "http://keys.test/keys" };
  expect((await bench.exchange(maker.token(READS))).code).toBe("IDPCommunicationError");
  maker.metadata = { jwks_uri: "https://keys.test/keys" };
  expect((await bench.exchange(maker.token(READS))).code).toBe("ok");
  expect(maker.requests.at(-1)).toEqual(["/.well-known/openid-configuration", "Bearer pass"]);
  expect(others.map(({ requests }) => requests)).toEqual([[["/keys", null]], []]);
});

test("a key set that is malformed or too large is refused", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer();
  for (const keys of [null, [null], Array(101).fill(maker.keys[0].jwk)]) {
    maker.fault = ({ url }) => url.endsWith("/keys") && Response.json({ keys });
    expect((await bench.exchange(maker.token(READS))).code).toBe("IDPCommunicationError");
  }
});

test("a node takes 200 sign-ins a second", async () => {
  const bench = new SignInBench();
  const codes = [];
  for (let at = 0; at < 201; at++) codes.push((await bench.exchange("opaque")).code);
  expect([codes[199], codes[200]]).toEqual(["InvalidIdentityToken", "Throttling"]);
});

test("the console's sign-in needs its own state and verifier, and gives every role that admits the person", async () => {
  const bench = new SignInBench();
  const maker = await bench.issuer("corp", { clientSecret: "shh", usesUserinfo: true });
  await bench.issuer("pods", { isHidden: true });
  const roles = { staff: { issuer: "corp", groups: ["staff"], policies: ["readonly"] } };
  await bench.declare({ roles });
  const endpoints = ["authorization", "token", "userinfo"];
  maker.metadata = Object.fromEntries(
    endpoints.map((it) => [`${it}_endpoint`, `${maker.url}/${it}`]),
  );
  maker.metadata.id_token_signing_alg_values_supported = ["ES256"];
  const ask = (form, port = "console") => bench.answer({ ...webRequest(form), port });
  expect((await ask({ Action: "ListIssuers" }, "s3")).code).toBe("NotImplemented");
  expect(JSON.parse((await ask({ Action: "ListIssuers" })).text).issuers).toEqual([
    { name: "corp", label: "corp" },
  ]);
  const place = { Issuer: "corp", RedirectUri: "https://console.test/oauth_callback" };
  const begin = async () => JSON.parse((await ask({ Action: "BeginSignIn", ...place })).text);
  const [own, other] = [await begin(), await begin()];
  const nonce = new URL(own.url).searchParams.get("nonce");
  let sub = "ada";
  let auth_time: number | undefined;
  maker.fault = async (request) => {
    if (request.url.endsWith("/userinfo")) return Response.json({ sub, groups: ["staff"] });
    if (!request.url.endsWith("/token")) return null;
    if (new URLSearchParams(await request.text()).get("client_secret") !== "shh")
      return Response.json({ error: "invalid_client" }, { status: 401 });
    const id_token = await maker.token({
      nonce,
      auth_time,
      email: "ada@corp.test",
      email_verified: true,
    });
    return Response.json({ id_token, access_token: "access", token_type: "Bearer" });
  };
  const finish = ({ verifier, state }, Response = `code=c&state=${state}`) =>
    ask({ Action: "FinishSignIn", ...place, Verifier: verifier, State: state, Response });
  expect((await finish(other)).text).toContain("nonce");
  expect((await finish(own, `code=c&state=${other.state}`)).text).toContain("state");
  expect((await finish(own, `error=<b>&state=${own.state}`)).text).toContain("&lt;b&gt;");
  expect((await finish(own)).text).toContain("has no auth_time");
  auth_time = Math.floor(Date.now() / 1_000);
  const { sessionToken: token, name, ...keys } = JSON.parse((await finish(own)).text);
  expect([name, await bench.code({ ...keys, token })]).toEqual(["ada@corp.test", "NoSuchKey"]);
  auth_time = Math.floor(Date.now() / 1_000) - 600;
  expect((await finish(own)).text).toContain("did not ask who you are");
  sub = "eve";
  expect((await finish(own)).code).toBe("InvalidIdentityToken");
});
