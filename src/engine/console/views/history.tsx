/**
 * The history of an object: its versions and, in an audited bucket, its records and its proof.
 */
import type { JSX } from "preact";
import { escapeLine, shellQuote, sizeText } from "../../base/text.ts";
import { downloadNameOf } from "../../node/console/about.ts";
import type { AuditRecord } from "../../s3/metadata/audit/record.ts";
import { deleteEntries, listPage, type ObjectEntry, restoreVersion } from "../api/objects.ts";
import { RequestFailure } from "../api/send.ts";
import { callS3, fetchAbout, nullIfNotFound } from "../api/session.ts";
import type { StringMap, UnsignedRequest } from "../api/sign.ts";
import { Confirm } from "../parts/dialog.tsx";
import { Copyable, Download, SafeText, Section, Table, timeText } from "../parts/elements.tsx";
import { useLoad, usePages } from "../parts/state.ts";
import { checkVersioning, versioningOf } from "./delete.tsx";
import { restoreEffect } from "./restore.tsx";

/** A page of the history covers this many records of the bucket. */
const SCANNED_RECORDS = 10_000;
const CHANGES: StringMap = {
  put: "Stored",
  adopt: "Found",
  mark: "Marked as deleted",
  delete: "Deleted",
};

type Named = { readonly bucket: string; readonly name: string };
type Audit = { readonly id: string; readonly count: number; readonly records: AuditRecord[] };

export function Versions({
  bucket,
  name,
  shown,
}: Named & { shown: string | undefined }): JSX.Element | null {
  const versioning = useLoad(() => versioningOf(bucket)).value;
  const pages = usePages(async (from: StringMap | undefined) => {
    const page = await listPage({ bucket, prefix: name, hasVersions: true }, { ...from });
    const items = page.items.filter(({ key }) => key === name);
    return { items, next: items.length < page.items.length ? null : page.next };
  });
  const row = (entry: ObjectEntry): JSX.Element => {
    const [version, time] = [entry.versionId ?? "null", timeText(entry.modified)];
    const restore = async (): Promise<void> => {
      await checkVersioning(bucket, versioning);
      await restoreVersion(bucket, entry, false);
    };
    const remove = async (): Promise<void> => {
      const [refusal] = await deleteEntries(bucket, [entry]);
      if (refusal !== undefined) throw new Error(refusal.reason);
    };
    const isMarker = entry.kind === "marker";
    return (
      <tr key={version}>
        <th>
          <SafeText text={time} to={isMarker ? undefined : { bucket, key: name, version }} />{" "}
          {entry.isLatest && <span class="badge leader">current</span>}{" "}
          {version === shown && <span class="badge">shown above</span>}
        </th>
        <td>{isMarker ? "delete marker" : sizeText(entry.size)}</td>
        <td class="actions">
          {!isMarker && !entry.isLatest && (
            <Confirm verb="Restore" title="Restore this version" action={restore}>
              A copy of the version of {time} becomes the current one. {restoreEffect(versioning)}
            </Confirm>
          )}
          <Confirm verb="Delete" title="Delete this version" isDanger action={remove}>
            The {isMarker ? "delete marker" : "version"} of {time} is deleted for good.
          </Confirm>
        </td>
      </tr>
    );
  };
  const hasVersions = pages.value?.items.some(({ versionId }) => versionId !== "null");
  return versioning || (versioning === null && hasVersions) ? (
    <Section title="Versions">
      <Table pages={pages} columns={["Stored", "Size", ""]} empty="There are none.">
        {row}
      </Table>
    </Section>
  ) : null;
}

/** The shell's variable for a bucket's audit ID. Each bucket has its own, since another's ID fails like a false proof. */
export const auditVariableOf = (bucket: string): string =>
  `AUDIT_ID_${bucket.replaceAll("-", "_").replaceAll(".", "_DOT_")}`;

/** The options that say what a check trusts: the saved variables, or else what the cluster shows now. */
export function trustWords(bucket: string, vkey: string, id: string | null): string {
  const saved = auditVariableOf(bucket);
  const idWords = id === null ? `\${${saved}:+--id=$${saved}}` : `--id \${${saved}:-${id}}`;
  return `--vkey \${LOG_VKEY:-${shellQuote(vkey)}} ${idWords}`;
}

export async function fetchAudit(bucket: string, query: StringMap = {}): Promise<Audit> {
  const { responseText } = await callS3({ path: bucket, query: { "cairn-audit": "", ...query } });
  const lines = responseText.trimEnd().split("\n");
  const [state, ...records] = lines.map((line) => JSON.parse(line));
  return { ...state, records };
}

/** Shows an object's audit records, or nothing if the bucket is not audited. `ask` is null for a missing object. */
export function ObjectHistory({
  bucket,
  name,
  ask,
}: Named & { ask: UnsignedRequest | null }): JSX.Element | null {
  const proof = ask && { ...ask, query: { ...ask.query, "cairn-proof": "" } };
  const trust = useLoad(async () => {
    // A key that is limited to a prefix may not read the records, but it can get proofs.
    const found = fetchAudit(bucket).catch((error: unknown) =>
      proof !== null && error instanceof RequestFailure && error.status === 403
        ? callS3(proof).then(() => ({ id: null }))
        : Promise.reject(error),
    );
    const audit = await found.catch(nullIfNotFound);
    return audit && { id: audit.id, vkey: (await fetchAbout()).vkey };
  }, proof === null).value;
  if (!trust) return null;
  const file = downloadNameOf(name).replace(/^-/, "./-");
  const words = [`${file}.proof`, "--object", file, "--bucket", bucket];
  if (escapeLine(name) === name) words.push(`--key=${name}`);
  const download = proof && <Download ask={proof} label="Download proof" />;
  return (
    <Section title="Audit history" actions={download}>
      <Records bucket={bucket} name={name} />
      <p>
        Download the object and its proof, and run this command in their folder. It trusts the keys
        that the cluster shows now. To check the cluster too, first run the lines that were saved
        from the bucket's settings when its audit began. They set LOG_VKEY and{" "}
        {auditVariableOf(bucket)}.
      </p>
      <Copyable
        text={`cairn s3 verify ${words.map(shellQuote).join(" ")} ${trustWords(bucket, trust.vkey, trust.id)}`}
      />
    </Section>
  );
}

function Records({ bucket, name }: Named): JSX.Element {
  const pages = usePages(async (before: number | undefined) => {
    const end = before ?? (await fetchAudit(bucket)).count;
    const start = Math.max(0, end - SCANNED_RECORDS);
    const items: AuditRecord[] = [];
    for (let from = start; from < end;) {
      const { records } = await fetchAudit(bucket, { from: String(from) });
      items.push(...records.filter(({ key, seq }) => key === name && seq < end));
      from = (records.at(-1)?.seq ?? end) + 1;
    }
    return { items: items.reverse(), next: start > 0 ? start : null };
  });
  return (
    <Table
      pages={pages}
      columns={["Change", "By", "Time", "Record"]}
      empty="No record on this page is about the object."
    >
      {({ seq, op, by, timeMs, size }) => (
        <tr key={seq}>
          <th>
            {CHANGES[op] ?? `Changed: ${op}`} <small>{size !== undefined && sizeText(size)}</small>
          </th>
          <td>
            <SafeText text={by} />
          </td>
          <td>{timeText(timeMs)}</td>
          <td>no. {seq}</td>
        </tr>
      )}
    </Table>
  );
}
