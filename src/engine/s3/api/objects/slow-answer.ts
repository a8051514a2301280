/**
 * Keeps the client of a long copy or completion waiting, as S3 does: the status 200 and the XML
 * declaration leave early, blanks follow, and the body ends with the result or with an error.
 */

import { documentResponse, XML_DECLARATION } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { setEncryptionHeaders } from "../data/encryption.ts";

/** The delay before keep-alive starts: half the SDKs' shortest timeout. A faster response has its real status. */
const SILENT_MS = 15_000;
const BLANK_MS = 5_000;

/** Sends keep-alive spaces until disposed. Read the request body first. `sealer` gives the encryption headers. */
export function startKeepAlive(
  call: S3Call,
  sealer: Parameters<typeof setEncryptionHeaders>[1],
): Disposable {
  const { deps } = call.services.table;
  const beat = (): void => {
    // Omit the version header: it still names the version that was read, not the version of the write.
    const { "x-cairn-version": _, ...known } = call.responseHeaders;
    const { status, headers } = documentResponse("");
    // Turn off nginx's buffering, which would delay the keep-alive spaces.
    Object.assign(headers, known, { "x-amz-request-id": call.id, "x-accel-buffering": "no" });
    setEncryptionHeaders({ responseHeaders: headers }, sealer);
    call.request.sendAhead({ status, headers }, call.isAnswerBegun ? " " : XML_DECLARATION);
    call.isAnswerBegun = true;
    cancel = deps.timer(BLANK_MS, "blank", beat);
  };
  let cancel = deps.timer(SILENT_MS, "blank", beat);
  return { [Symbol.dispose]: () => cancel() };
}
