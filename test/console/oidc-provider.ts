/** npm's `oidc-provider` on loopback. It takes any name, and refuses the sign-in for a wrong password. */
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";

export const CLIENT = { client_id: "cairn", client_secret: "the-secret-of-the-client" };
export const PASSWORD = "right";
export const REFUSAL = "<b>Not today</b>";
const FORM =
  '<form method="post"><input name="username"><input name="password"><button>Go</button></form>';

export class TestProvider {
  url = "";
  /** Whether it passes over `prompt` and `max_age`, and so leaves `auth_time` out. */
  ignoresPrompt = false;
  /** Whether it fails to redeem codes. */
  isBroken = false;
  private redirectUri = "";
  private provider!: Provider;
  private readonly server = createServer(
    (request, response) => void this.answer(request, response),
  );

  async start(redirectUri: string): Promise<void> {
    await once(this.server.listen(0, "127.0.0.1"), "listening");
    this.url = `http://127.0.0.1:${(this.server.address() as AddressInfo).port}`;
    this.redirectUri = redirectUri;
    this.rotateKey();
  }

  /** Signs with a new key from now on, and no longer publishes the old one. */
  rotateKey(): void {
    const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
    this.provider = new Provider(this.url, {
      clients: [{ ...CLIENT, redirect_uris: [this.redirectUri] }],
      jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid: crypto.randomUUID() }] },
      cookies: { keys: ["the key of the cookies"] },
      features: { devInteractions: { enabled: false } },
      claims: { openid: ["sub", "preferred_username", "policy"] },
      ttl: { Interaction: 600, Session: 600, Grant: 600, AccessToken: 3_600, IdToken: 3_600 },
      findAccount: (_, sub) => ({
        accountId: sub,
        claims: () => ({
          sub,
          preferred_username: sub,
          policy: sub === "boss" ? "consoleAdmin" : "own-folder",
        }),
      }),
    });
  }

  stop(): void {
    this.server.closeAllConnections();
    this.server.close();
  }

  private async answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { provider } = this;
    if (this.isBroken && request.url === "/token") return response.writeHead(500).end();
    if (this.ignoresPrompt) request.url = request.url?.replace(/&(prompt|max_age)=\w+/g, "");
    if (!request.url?.startsWith("/interaction/")) return provider.callback()(request, response);
    if (request.method === "GET") return response.setHeader("content-type", "text/html").end(FORM);
    const fields = new URLSearchParams(await text(request));
    const finish = (result: object): Promise<void> =>
      provider.interactionFinished(request, response, result);
    if (fields.get("password") !== PASSWORD)
      return finish({ error: "access_denied", error_description: REFUSAL });
    const accountId = fields.get("username")!;
    const grant = new provider.Grant({ accountId, clientId: CLIENT.client_id });
    grant.addOIDCScope("openid profile email");
    return finish({ login: { accountId }, consent: { grantId: await grant.save() } });
  }
}
