/**
 * The list of buckets, and creating one.
 */

import type { JSX } from "preact";
import { Semaphore } from "../../base/semaphore.ts";
import { pluralized, sizeText } from "../../base/text.ts";
import { LOCK_ENABLED_HEADER } from "../../s3/api/lock/headers.ts";
import type { BucketTotals } from "../../s3/api/own-operations.ts";
import { callS3, fetchXml, grantedPrefixes, putSetting, requireSession } from "../api/session.ts";
import { Dialog, DialogButton, type FormReader } from "../parts/dialog.tsx";
import { Field, SafeText, Table, timeText } from "../parts/elements.tsx";
import { type Loaded, messageOf, navigateTo, useLoad, usePages } from "../parts/state.ts";
import { FolderBadges } from "./access.tsx";
import { Connect } from "./connect.tsx";

/** Limits usage requests to one at a time. For a bucket without a quota, the node scans rows for up to a second. */
const counting = new Semaphore(1);

export const useTotals = (bucket: string): Loaded<BucketTotals> =>
  useLoad(async (signal) => {
    await counting.take();
    const call = { path: bucket, query: { "cairn-usage": "" }, signal };
    return JSON.parse((await callS3(call).finally(() => counting.release())).responseText);
  });

export const totalText = (
  { count, bytes }: BucketTotals["current"],
  noun: string,
  isComplete = true,
): string =>
  `${isComplete ? "" : "at least "}${pluralized(count, noun).replace(/\d+/, count.toLocaleString())}, ${sizeText(bytes)}`;

function Total({ bucket }: { bucket: string }): JSX.Element {
  const { value } = useTotals(bucket);
  return <td>{value && totalText(value.current, "object", value.isComplete)}</td>;
}

/** The badges of a folder, and of its bucket's audit. */
export function BucketBadges({ bucket, prefix }: { bucket: string; prefix: string }): JSX.Element {
  const audit = useLoad((signal) => callS3({ path: bucket, query: { "cairn-audit": "" }, signal }));
  return (
    <>
      <FolderBadges bucket={bucket} prefix={prefix} />{" "}
      {audit.value && <span class="badge good">audited</span>}
    </>
  );
}

export function Buckets(): JSX.Element {
  const pages = usePages(async (from: string | undefined) => {
    const query = { "max-buckets": "50", "continuation-token": from ?? "" };
    const xml = await fetchXml({ path: "", query });
    const listed = new Map(
      xml
        .child("Buckets")
        ?.all("Bucket")
        .map((each) => [each.required("Name"), each.text("CreationDate")]),
    );
    // A policy for one folder may hide its bucket from that list.
    for (const { bucket, prefix } of from === undefined ? requireSession().folders : [])
      if (prefix !== "" && !listed.has(bucket)) listed.set(bucket, null);
    const items = [...listed].flatMap(([bucket, created]) =>
      grantedPrefixes(bucket).map((prefix) => ({ bucket, prefix, created })),
    );
    return { items, next: xml.text("ContinuationToken") };
  });
  return (
    <>
      <div class="row">
        <h1 class="grow">Buckets</h1>
        <DialogButton label="Create bucket" class="main">
          <CreateBucket />
        </DialogButton>
      </div>
      <section class="panel stack">
        <Table
          pages={pages}
          columns={["Name", "Holds", "Created"]}
          empty="There are no buckets that you may see. If your rights allow it, create one here or with any S3 client."
        >
          {({ bucket, prefix, created }) => (
            <tr key={`${bucket}/${prefix}`}>
              <th>
                <SafeText
                  text={prefix ? `${bucket}/${prefix}` : bucket}
                  to={{ bucket, prefix }}
                  icon="bucket"
                />{" "}
                {prefix === "" && <BucketBadges bucket={bucket} prefix="" />}
              </th>
              {prefix === "" ? <Total bucket={bucket} /> : <td />}
              <td>{timeText(created)}</td>
            </tr>
          )}
        </Table>
      </section>
      {pages.value?.items.length === 0 && <Connect />}
    </>
  );
}

function CreateBucket(): JSX.Element {
  const create = async (field: FormReader): Promise<void> => {
    const bucket = field("name");
    const headers = field("lock") ? { [LOCK_ENABLED_HEADER]: "true" } : {};
    // Without a body, an existing bucket is no error.
    await callS3({ method: "PUT", path: bucket, headers, body: "<CreateBucketConfiguration/>" });
    if (field("audit"))
      await putSetting(bucket, "cairn-audit").catch((error: unknown) => {
        throw new Error(
          `${bucket} was created, but may not be audited. ${messageOf(error)} Start the audit in its settings.`,
        );
      });
    // The settings hand out what an auditor must save.
    navigateTo(field("audit") ? { view: "settings", bucket } : { bucket });
  };
  return (
    <Dialog title="Create a bucket" verb="Create" action={create}>
      <Field
        label="Name"
        name="name"
        required
        pattern="[a-z0-9][a-z0-9.\-]{1,61}[a-z0-9]"
        hint="3 to 63 lower-case letters, digits, dots and hyphens."
      />
      <Field
        label="Audited"
        name="audit"
        type="checkbox"
        hint="Every change is committed to the log. This cannot be turned off."
      />
      <Field
        label="Object Lock"
        name="lock"
        type="checkbox"
        hint="Versions are kept, and can be locked. This cannot be turned off."
      />
    </Dialog>
  );
}
