/**
 * The admin port's routes for applications' tokens (docs/http-api.md).
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { missingField, readJsonBody } from "../../http/json-body.ts";
import { type HttpAnswer, type HttpRequest, jsonAnswer, methodRefused } from "../../http/types.ts";
import { KV_KEY_BYTES_MAX } from "../../wire/paxos-messages.ts";
import { GRANT_COUNT_MAX, type Token } from "../schema.ts";
import { keySpan, prefixSpan } from "../spans.ts";
import { allTokens } from "../tokens.ts";
import { TOKEN_NAME, tokenHash, tokenText } from "./access.ts";
import type { RevisionStore } from "./store.ts";

export const TOKENS_PATH = "/tokens";
export const REVOKE_PATH = "/tokens/revoke";
const BODY_LIMIT = { bytesMax: 128 * 1_024, tooLarge: "HTTP_BODY_TOO_LARGE" } as const;

type Grant = Token["grants"][number];

function parseGrant(text: string): Grant {
  const [, name = "", star, rights] = /^kv:([^*]*)(\*?):(r|rw)$/s.exec(text) ?? [];
  const key = utf8(name);
  if (rights === undefined || name + star === "" || key.length > KV_KEY_BYTES_MAX)
    throw new EngineError(
      "USAGE",
      `the grant ${JSON.stringify(text)}: expected kv:KEY:RIGHTS or kv:PREFIX*:RIGHTS, where RIGHTS is r or rw`,
    );
  return { ...(star === "" ? keySpan(key) : prefixSpan(key)), mayWrite: rights === "rw" };
}

const grantText = ({ key, end, mayWrite }: Grant): string =>
  `kv:${fromUtf8(key)}${end.length > 0 ? "*" : ""}:${mayWrite ? "rw" : "r"}`;

const rowOf = (name: string, { hash, grants }: Token): object => ({
  name,
  grants: grants.map(grantText),
  certificate: hash === null,
});

function checkedName(name: string | undefined): string {
  if (TOKEN_NAME.test(name ?? missingField("name"))) return name as string;
  throw new EngineError(
    "USAGE",
    `the name ${JSON.stringify(name)}: expected up to 63 letters, digits, dots and dashes`,
  );
}

/** `secret` is 32 random bytes. Throws a KvFault too. */
export async function answerTokens(
  request: HttpRequest,
  path: string,
  store: RevisionStore,
  secret: Uint8Array,
): Promise<HttpAnswer> {
  if (path === TOKENS_PATH && request.method === "GET") {
    await store.catchUp();
    return jsonAnswer(200, { tokens: store.view(allTokens).map((it) => rowOf(it.name, it)) });
  }
  if (request.method !== "POST")
    return methodRefused(request.method, path === TOKENS_PATH ? "GET, POST" : "POST");
  if (path === REVOKE_PATH) {
    const name = await readJsonBody(request, (body) => checkedName(body.text("name")));
    await store.catchUp();
    if (store.state() === null) throw new EngineError("NOT_FOUND", "no token has that name");
    await store.command({ kind: "revoke-token", name });
    return jsonAnswer(200, { name });
  }
  const { name, grants, isCertificate } = await readJsonBody(
    request,
    (body) => ({
      name: checkedName(body.text("name")),
      grants: (body.texts("grants") ?? []).map(parseGrant),
      isCertificate: body.flag("certificate"),
    }),
    BODY_LIMIT,
  );
  if (grants.length === 0 || grants.length > GRANT_COUNT_MAX)
    throw new EngineError("USAGE", `${grants.length} grants: expected 1 to ${GRANT_COUNT_MAX}`);
  const text = isCertificate ? null : tokenText(name, secret);
  const token = { hash: text === null ? null : tokenHash(text), grants };
  await store.open();
  await store.command({ kind: "create-token", name, ...token });
  return jsonAnswer(200, { ...rowOf(name, token), token: text });
}
