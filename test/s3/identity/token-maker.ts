/** An identity provider without a login page: it signs whatever a test asks for, and publishes its keys. */
import { exportJWK, generateKeyPair, SignJWT } from "jose";

export class TokenMaker {
  url: string;
  /** The published keys, newest last. */
  keys = [];
  /** The requests that it has had, as path and Authorization header. */
  readonly requests: [string, string | null][] = [];
  /** Further fields of its discovery document. */
  metadata = {};
  /** Answers in its place, if it returns anything. */
  fault: (request: Request) => unknown = () => null;

  constructor(url = "") {
    this.url = url;
  }

  async addKey(alg = "ES256"): Promise<this> {
    const { privateKey, publicKey } = await generateKeyPair(alg);
    const kid = crypto.randomUUID();
    this.keys.push({ alg, kid, privateKey, jwk: { ...(await exportJWK(publicKey)), kid } });
    return this;
  }

  token(claims = {}, header = {}, key = this.keys.at(-1)): Promise<string> {
    const iat = Math.floor(Date.now() / 1_000);
    return new SignJWT({ iss: this.url, aud: "cairn", sub: "ada", iat, exp: iat + 300, ...claims })
      .setProtectedHeader({ alg: key.alg, kid: key.kid, ...header })
      .sign(key.privateKey);
  }

  readonly answer = async (request: Request): Promise<Response> => {
    const { pathname } = new URL(request.url);
    this.requests.push([pathname, request.headers.get("authorization")]);
    const faulty = await this.fault(request);
    if (faulty) return faulty;
    if (pathname.endsWith("/keys")) return Response.json({ keys: this.keys.map(({ jwk }) => jwk) });
    if (!pathname.endsWith("/openid-configuration")) return new Response("", { status: 404 });
    return Response.json({ issuer: this.url, jwks_uri: `${this.url}/keys`, ...this.metadata });
  };

  /** Listens on loopback. */
  serve(tls = undefined) {
    const server = Bun.serve({ hostname: "127.0.0.1", port: 0, tls, fetch: this.answer });
    this.url = server.url.origin;
    return server;
  }
}

/** An unsigned request of AssumeRoleWithWebIdentity, or of another action. */
export const webRequest = (form: Record<string, string>) => ({
  method: "POST",
  path: "/",
  headers: { "content-type": "application/x-www-form-urlencoded" },
  body: String(
    new URLSearchParams({ Action: "AssumeRoleWithWebIdentity", Version: "2011-06-15", ...form }),
  ),
});
