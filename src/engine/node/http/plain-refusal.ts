/**
 * What a port with TLS answers to a client that speaks plain HTTP: one small write, after which the
 * failed handshake closes the socket. A redirect would hide that the request went out in clear text.
 */
import { concatBytes, u32be, utf8 } from "../../base/bytes.ts";
import { TLS_REQUIRED_HEADER } from "../../calls/fingerprint.ts";
import { FRAME, FRAME_HEAD_BYTES, FrameWriter, HTTP2_ERROR } from "../../http/http2/frames.ts";
import { errorAnswer, type HttpAnswer } from "../../http/types.ts";
import { headText } from "./connection.ts";
import { joinHeadAndBody } from "./http1-connection.ts";
import { isHttp2 } from "./http2-socket.ts";

/** The first byte that a TLS client sends (RFC 8446 section 5.1). */
const TLS_HANDSHAKE = 22;
const MESSAGE = "this port requires TLS: use https://";

function jsonRefusal(): HttpAnswer {
  const refusal = errorAnswer(
    "USAGE",
    MESSAGE,
    "write https:// in place of http://, or log in again",
  );
  return { ...refusal, headers: { ...refusal.headers, [TLS_REQUIRED_HEADER]: "1" } };
}

const s3Refusal = (): HttpAnswer => ({
  status: 400,
  headers: { "content-type": "application/xml" },
  body: utf8(`<Error><Code>InvalidRequest</Code><Message>${MESSAGE}</Message></Error>\n`),
});

/** A server's first frame must be SETTINGS (RFC 9113 section 3.4). */
function http2Refusal(): Uint8Array {
  const reason = concatBytes(u32be(0), u32be(HTTP2_ERROR.inadequateSecurity), utf8(MESSAGE));
  const frames = new FrameWriter(2 * FRAME_HEAD_BYTES + reason.length);
  frames.head(FRAME.settings, 0, 0, 0);
  frames.head(FRAME.goAway, 0, 0, reason.length);
  frames.add(reason);
  return frames.finish();
}

/** Answers on the raw socket, in the form that the port's clients show, unless `first` begins TLS. */
export function refuseIfPlain(
  raw: Pick<Bun.Socket<unknown>, "write">,
  first: Uint8Array,
  form: "json" | "s3",
): void {
  if (first[0] === TLS_HANDSHAKE) return;
  if (isHttp2(first)) return void raw.write(http2Refusal());
  const answer = form === "s3" ? s3Refusal() : jsonRefusal();
  raw.write(joinHeadAndBody(headText(answer, answer.body.length, true), answer.body));
}
