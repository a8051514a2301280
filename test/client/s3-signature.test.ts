/** The S3 client signs a header as the server reads it. A restore sends whatever a browser's form once stored. */
import { expect, test } from "bun:test";
import { S3Client } from "../../src/engine/client/s3.ts";
import { type HttpHead, parseHead } from "../../src/engine/http/head.ts";
import { headerValue } from "../../src/engine/s3/protocol/request.ts";
import {
  canonicalRequest,
  hmacHex,
  signingKey,
  stringToSign,
} from "../../src/engine/s3/protocol/sigv4.ts";

const NAME = "x-amz-meta-title";

test("a signature leaves out the white space around a header's value", () => {
  for (const text of ["holiday ", " holiday", "\t two words \t", " ", "voilà "]) {
    const value = headerValue(NAME, text);
    const { fields } = parseHead(`PUT / HTTP/1.0\r\n${NAME}: ${value}`) as HttpHead;
    const canonical = canonicalRequest({
      method: "PUT",
      path: "/",
      query: [],
      headers: new Map([[NAME, value]]),
      signedHeaders: [NAME],
      payloadHash: "",
    });
    expect(canonical.split("\n")).toContain(`${NAME}:${fields.headers.get(NAME)}`);
  }
});

test.each([
  ["keeps", (value: string) => value, "none"],
  ["collapses", (value: string) => value.replaceAll("\xe3\x80\x80", " "), "refused"],
])("a store that %s U+3000 accepts the signature, and is asked once", async (_, read, probed) => {
  const answers: string[] = [];
  await using store = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch({ method, url, headers }) {
      const [, scope = "", names = "", given] =
        /=key.(\S+), SignedHeaders=(\S+), Signature=(\S+)/.exec(headers.get("authorization")!)!;
      const canonical = canonicalRequest({
        method,
        path: new URL(url).pathname,
        query: new URL(url).searchParams,
        headers: new Map([...headers].map(([name, value]) => [name, read(value)])),
        signedHeaders: names.split(";"),
        payloadHash: headers.get("x-amz-content-sha256")!,
      });
      const signer = { key: signingKey("secret", scope), scope, time: headers.get("x-amz-date")! };
      const isRight = given === hmacHex(signer.key, stringToSign(signer, canonical));
      answers.push(isRight ? (headers.get(NAME) ?? "none") : "refused");
      const error = "<Error><Code>SignatureDoesNotMatch</Code></Error>";
      return isRight ? new Response() : new Response(error, { status: 403 });
    },
  });
  const access = { url: store.url.origin, region: "r", accessKey: "key", secretKey: "secret" };
  const client = new S3Client(access, 60_000);
  const wide = headerValue(NAME, "a\u3000à");
  for (const value of ["plain", wide, wide])
    await client.headersOf({ method: "PUT", path: "docs/k", headers: { [NAME]: value } });
  expect(answers).toEqual(["plain", probed, wide, wide]);
});
