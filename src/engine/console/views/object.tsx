/**
 * One object, or one version of it: its preview, details, locks and tags, and a link to share.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { escapeText, roundedDuration, sizeText } from "../../base/text.ts";
import { ENCODING_HEADER, SAFE_IMAGE_TYPE, TYPE_HEADER } from "../../node/console/about.ts";
import { reasonText } from "../../s3/api/survey/answer.ts";
import { encodePath, uriEncode } from "../../s3/protocol/request.ts";
import { RequestFailure } from "../api/send.ts";
import {
  callS3,
  fetchAbout,
  fetchXml,
  nowMs,
  nullIfNotFound,
  presignedLink,
  requireSession,
} from "../api/session.ts";
import type { UnsignedRequest } from "../api/sign.ts";
import { Dialog, DialogButton } from "../parts/dialog.tsx";
import {
  Await,
  Breadcrumbs,
  Copyable,
  Download,
  PropertyList,
  SafeText,
  Section,
  timeText,
} from "../parts/elements.tsx";
import { navigateTo, parentPrefix, useLoad } from "../parts/state.ts";
import { useAccess } from "./access.tsx";
import { DeleteObjects, versioningOf } from "./delete.tsx";
import { ObjectHistory, Versions } from "./history.tsx";
import { ObjectRequests } from "./requests.tsx";

const TEXT_BYTES_MAX = 64 * 1_024;
const IMAGE_BYTES_MAX = 32 * 1_024 * 1_024;
const LINK_SPANS_S = [600, 3_600, 86_400, 604_800];

type Shown = { readonly ask: UnsignedRequest; readonly head: XMLHttpRequest };

/** The object's size from its HEAD response, or NaN if a compressing proxy has dropped Content-Length. */
const sizeIn = (head: XMLHttpRequest): number =>
  Number(head.getResponseHeader("content-length") ?? Number.NaN);

/** The object's headers, or null if it is missing. */
async function fetchHead(ask: UnsignedRequest): Promise<XMLHttpRequest | null> {
  try {
    return await callS3({ ...ask, method: "HEAD" });
  } catch (error) {
    // The answer to a HEAD has no body, so only a GET tells the reason, such as a customer's key.
    if (error instanceof RequestFailure && error.status === 400)
      await callS3({ ...ask, headers: { range: "bytes=0-0" } });
    return nullIfNotFound(error);
  }
}

export function ObjectView(props: {
  bucket: string;
  name: string;
  version: string | undefined;
}): JSX.Element {
  const { bucket, name: key, version } = props;
  const ask: UnsignedRequest = {
    path: `${bucket}/${key}`,
    query: version ? { versionId: version } : {},
  };
  const loaded = useLoad(() => fetchHead(ask));
  const head = loaded.value;
  const folder = parentPrefix(key);
  const entry = { key, kind: "object", modified: null, versionId: null, isLatest: true } as const;
  return (
    <>
      <Breadcrumbs bucket={bucket} path={folder} last={key.slice(folder.length)}>
        {head && <Download ask={ask} />}
        {head && (
          <DialogButton label="Share">
            <Share ask={ask} />
          </DialogButton>
        )}
        {head && !version && (
          <DialogButton label="Delete" class="bad">
            <DeleteObjects
              bucket={bucket}
              chosen={[{ ...entry, size: sizeIn(head), etag: head.getResponseHeader("etag") }]}
              after={(rest) => rest.length === 0 && navigateTo({ bucket, prefix: folder })}
            />
          </DialogButton>
        )}
      </Breadcrumbs>
      {version && <p class="note">You are looking at one version of this object.</p>}
      {head && <PublicAddress ask={ask} />}
      <Await for={loaded}>
        {(found) =>
          found === null ? (
            <p class="note warn">This object does not exist, or was deleted.</p>
          ) : (
            <div class="columns" key={found.getResponseHeader("etag")}>
              <Section title="Preview">
                <Preview ask={ask} head={found} />
              </Section>
              <Details bucket={bucket} ask={ask} head={found} />
            </div>
          )
        }
      </Await>
      <Versions bucket={bucket} name={key} shown={version} />
      <ObjectHistory bucket={bucket} name={key} ask={head ? ask : null} />
      <ObjectRequests bucket={bucket} name={key} />
    </>
  );
}

/** The object's address on the S3 port, if the node says that it needs no key. */
function PublicAddress({ ask }: Pick<Shown, "ask">): JSX.Element | null {
  const s3 = useLoad(fetchAbout).value?.s3;
  const [bucket = "", ...names] = ask.path.split("/");
  const versionId = ask.query?.["versionId"];
  const question = { bucket, objects: [names.join("/")], as: "", ...(versionId && { versionId }) };
  const read = useAccess(question).value?.places[0]?.holders[0]?.may.read;
  if (read === undefined || read.extent === "none") return null;
  const query = versionId === undefined ? "" : `?versionId=${uriEncode(versionId)}`;
  const who =
    read.extent === "all" ? "Anyone" : "Whoever meets the conditions of the bucket's policy";
  return (
    <section class="note warn stack" aria-label="Public address">
      <p>This object is public. {who} can read it without a key, at the node's S3 address:</p>
      {s3 && <Copyable text={`${s3}/${encodePath(ask.path)}${query}`} />}
      <small>
        <SafeText text={read.reasons.map(reasonText).join("; ")} />
      </small>
    </section>
  );
}

function Details({ bucket, ask, head }: Shown & { bucket: string }): JSX.Element {
  const header = (name: string): string | null => head.getResponseHeader(name);
  const tags = useLoad(async () => {
    const xml = await fetchXml({ ...ask, query: { ...ask.query, tagging: "" } });
    const all = xml.child("TagSet")?.all("Tag") ?? [];
    return all.map((tag) => [tag.required("Key"), tag.text("Value")] as const);
  });
  // A browser reads headers as Latin-1, and clients write UTF-8.
  const bytes = Uint8Array.from(head.getAllResponseHeaders(), (char) => char.charCodeAt(0));
  const lines = new TextDecoder().decode(bytes).matchAll(/^x-amz-meta-(.*?): (.*)/gm);
  const metadata = [...lines].map(([, name = "", value = ""]) => [name, value] as const);
  const mode = header("x-amz-object-lock-mode")?.toLowerCase();
  const until = timeText(header("x-amz-object-lock-retain-until-date"));
  const [, expiry] = /expiry-date="(.*?)"/.exec(header("x-amz-expiration") ?? "") ?? [];
  const versioning = useLoad(() => versioningOf(bucket)).value;
  const isKept = versioning === "Enabled" || (header("x-amz-version-id") ?? "null") !== "null";
  const isCurrent = /rule-id=/.test(header("x-amz-expiration") ?? "");
  const then = isKept && isCurrent ? ", and then stays as an old version" : "";
  return (
    <Section title="Details">
      <PropertyList
        facts={[
          ["Size", Number.isNaN(sizeIn(head)) ? null : sizeText(sizeIn(head))],
          ["Type", header(TYPE_HEADER)],
          ["Encoding", header(ENCODING_HEADER) || null],
          ["Modified", timeText(header("last-modified"))],
          ["Expires", expiry ? timeText(expiry) + then : null],
          ["ETag", header("etag")?.replaceAll('"', "") ?? null],
          ["Version", header("x-amz-version-id")],
          ["Encryption", header("x-amz-server-side-encryption")],
          ["Retention", mode ? `${mode}, until ${until}` : null],
          ["Legal hold", header("x-amz-object-lock-legal-hold")?.toLowerCase() ?? null],
        ]}
      />
      <h2>Metadata</h2>
      {metadata.length === 0 ? <p class="muted">None</p> : <PropertyList facts={metadata} />}
      <h2>Tags</h2>
      {tags.value?.length ? (
        <PropertyList facts={tags.value} />
      ) : (
        <p class="muted">{tags.error ? "Not available" : tags.value && "None"}</p>
      )}
    </Section>
  );
}

/** Previews an object. Only image types that cannot hold scripts are drawn; HTML and SVG are shown as text. */
function Preview({ ask, head }: Shown): JSX.Element {
  const size = sizeIn(head);
  const preview = useLoad(async (signal) => {
    if (size === 0) return <p class="empty">This object is empty.</p>;
    const none = <p class="empty">There is no preview for this object.</p>;
    if (head.getResponseHeader(ENCODING_HEADER)) return none;
    if (SAFE_IMAGE_TYPE.test(head.getResponseHeader(TYPE_HEADER) ?? ""))
      return size > IMAGE_BYTES_MAX ? (
        none
      ) : (
        <img class="preview" src={presignedLink(ask)} alt="Preview" />
      );
    const range = `bytes=0-${TEXT_BYTES_MAX - 1}`;
    const text = (await callS3({ ...ask, headers: { range }, signal })).responseText;
    if (text.includes("\0") || text.slice(0, -1).includes("\ufffd")) return none;
    const rest = size > TEXT_BYTES_MAX ? `\n… (the first ${sizeText(TEXT_BYTES_MAX)})` : "";
    return <pre class="preview">{escapeText(text) + rest}</pre>;
  });
  return <Await for={preview}>{(shown) => shown}</Await>;
}

function Share({ ask }: Pick<Shown, "ask">): JSX.Element {
  const [lastsS, setLastsS] = useState(86_400);
  const link = useLoad(async () => {
    const { s3, isS3Public } = await fetchAbout();
    // In a path, a browser would resolve the names `.` and `..`.
    const origin = isS3Public && s3 && !/\/\.\.?(\/|$)/.test(ask.path) ? s3 : undefined;
    return {
      isAtConsole: origin === undefined,
      url: new URL(presignedLink(ask, lastsS, origin), location.href).href,
      endMs: Math.min(nowMs() + lastsS * 1_000, requireSession().expiresMs ?? Infinity),
    };
  }, lastsS);
  return (
    <Dialog title="Share by link">
      <PublicAddress ask={ask} />
      <label class="field">
        Valid for
        <select value={lastsS} onChange={(event) => setLastsS(Number(event.currentTarget.value))}>
          {LINK_SPANS_S.map((spanS) => (
            <option key={spanS} value={spanS}>
              {roundedDuration(spanS * 1_000)}
            </option>
          ))}
        </select>
      </label>
      <Await for={link}>
        {({ url, endMs }) => (
          <>
            <Copyable text={url} />
            <p>
              Anyone with this link can download the object until {timeText(endMs)}, unless your key
              loses that right first.{" "}
              {!ask.query?.["versionId"] && "It also gives what is stored under this name later."}
            </p>
          </>
        )}
      </Await>
      {link.value?.isAtConsole !== false &&
        /^(localhost$|127\.|\[::1\])/.test(location.hostname) && (
          <p class="note warn">
            You opened the console at {location.hostname}, so the link works only on this machine.
          </p>
        )}
    </Dialog>
  );
}
