/**
 * The settings of a bucket, and deleting it.
 */
import type { JSX } from "preact";
import { pluralized, shellQuote, sizeText } from "../../base/text.ts";
import { element, leaf, type XmlElement } from "../../s3/api/body/xml.ts";
import { readXml } from "../api/read-xml.ts";
import {
  callAdmin,
  callS3,
  fetchAbout,
  fetchXml,
  nullIfNotFound,
  putSetting,
  requireSession,
} from "../api/session.ts";
import { ifSettingIs } from "../api/sign.ts";
import { Confirm, Dialog, DialogButton, type FormReader, fieldsOf } from "../parts/dialog.tsx";
import {
  Await,
  Breadcrumbs,
  Button,
  Command,
  Copyable,
  Field,
  PropertyList,
  Section,
} from "../parts/elements.tsx";
import { navigateTo, useLoad } from "../parts/state.ts";
import { AccessPanel, Effects, useAccess } from "./access.tsx";
import { totalText, useTotals } from "./buckets.tsx";
import { auditVariableOf, fetchAudit, trustWords } from "./history.tsx";
import { RULE_KINDS, Rules } from "./rules.tsx";
import { WebsiteSection } from "./website.tsx";

type Props = { readonly bucket: string };

export function BucketSettingsView({ bucket }: Props): JSX.Element {
  const remove = (): Promise<void> =>
    callS3({ method: "DELETE", path: bucket }).then(() => navigateTo({}));
  return (
    <>
      <Breadcrumbs bucket={bucket} path="" last="Settings">
        <Confirm verb="Delete bucket" title={`Delete ${bucket}`} isDanger action={remove}>
          The bucket must be empty. Its settings and its audit records are deleted with it.
        </Confirm>
      </Breadcrumbs>
      <div class="columns">
        <div class="stack">
          {RULE_KINDS.map((kind) => (
            <Rules key={kind.name} bucket={bucket} kind={kind} />
          ))}
          <Versioning bucket={bucket} />
          <WebsiteSection bucket={bucket} />
        </div>
        <div class="stack">
          <BucketAccess bucket={bucket} />
          <Size bucket={bucket} />
          <Audit bucket={bucket} />
        </div>
      </div>
    </>
  );
}

/** Who may do what in the bucket, and a button that turns its ACLs off if they open anything. */
function BucketAccess({ bucket }: Props): JSX.Element {
  const target = { path: bucket, query: { acl: "" } };
  const document = useLoad(() => callS3(target)).value?.responseText ?? "";
  const change = { kind: "bucket", closesAcls: true } as const;
  const grants = readXml(document).child("AccessControlList")?.all("Grant") ?? [];
  const ofObjects = useAccess({ bucket, change, as: "" }).value?.changes ?? [];
  const hasOpenAcls = grants.length > 1 || ofObjects.length > 0;
  const close = async (): Promise<void> => {
    const headers = { ...ifSettingIs(document), "x-amz-acl": "private" };
    await callS3({ ...target, method: "PUT", headers });
    await callS3({ method: "DELETE", path: bucket, query: { ownershipControls: "" } });
  };
  const button = document !== "" && hasOpenAcls && (
    <Confirm
      verb="Make private"
      title="Turn the bucket's ACLs off"
      action={close}
      below={<Effects bucket={bucket} change={change} />}
    />
  );
  return <AccessPanel loaded={useAccess({ bucket })} actions={button} />;
}

const bytesOfGib = (text: string): number => Math.round(Number(text) * 2 ** 30);

/** The shortest number of GiB that is saved as these bytes again. */
function gibText(bytes: number): string {
  let digits = 0;
  while (bytesOfGib((bytes / 2 ** 30).toFixed(digits)) !== bytes && digits < 10) digits++;
  return (bytes / 2 ** 30).toFixed(digits);
}

function Size({ bucket }: Props): JSX.Element {
  const totals = useTotals(bucket);
  const savedBytes = totals.value?.quotaBytes;
  const save = async (field: FormReader): Promise<void> => {
    const body = {
      bucket,
      quotaBytes: field("GiB") ? bytesOfGib(field("GiB")) : null,
      ifQuotaBytes: savedBytes,
    };
    // Repeat until the quota is set: the node must first count the bucket's usage, a part with each
    // request.
    for (let isSet = false; !isSet;)
      ({ isSet } = await callAdmin<{ isSet: boolean }>("quota", body));
  };
  const edit = requireSession().token !== null && (
    <DialogButton label="Set quota">
      <Dialog title="Set the quota" verb="Save" action={save}>
        <Field
          label="GiB"
          name="GiB"
          type="number"
          min="0"
          step="any"
          defaultValue={savedBytes == null ? "" : gibText(savedBytes)}
          hint="Empty for none. Writes beyond it are refused, and nothing is deleted."
        />
      </Dialog>
    </DialogButton>
  );
  return (
    <Section title="Size" actions={totals.value && edit}>
      <Await for={totals}>
        {({ current, older, parts, quotaBytes, isComplete }) => (
          <PropertyList
            facts={[
              ["Current", totalText(current, "object", isComplete)],
              ["Older", totalText(older, "version", isComplete)],
              ["Unfinished", totalText(parts, "part", isComplete)],
              ["Quota", quotaBytes === null ? "None" : sizeText(quotaBytes)],
            ]}
          />
        )}
      </Await>
      {!edit && (
        <p class="muted">
          A quota needs the admin token, or a command such as{" "}
          <Command line={`cairn s3 bucket quota ${bucket} 10G`} />.
        </p>
      )}
    </Section>
  );
}

function retentionText(retention: XmlElement): string {
  const years = retention.text("Years");
  const span = pluralized(Number(years ?? retention.text("Days")), years === null ? "day" : "year");
  return `Each new version is locked for ${span}, in ${retention.required("Mode").toLowerCase()} mode.`;
}

function Versioning({ bucket }: Props): JSX.Element {
  const target = { path: bucket, query: { versioning: "" } };
  const loaded = useLoad(() => callS3(target));
  const document = loaded.value?.responseText ?? "";
  const status = readXml(document).text("Status") ?? "";
  const lock = useLoad(() => fetchXml({ path: bucket, query: { "object-lock": "" } })).value;
  const retention = lock?.child("Rule")?.child("DefaultRetention");
  const isOn = status === "Enabled";
  const body = element("VersioningConfiguration", leaf("Status", isOn ? "Suspended" : "Enabled"));
  const set = (): Promise<unknown> =>
    callS3({ ...target, method: "PUT", headers: ifSettingIs(document), body });
  const effect = (keeps: boolean): string =>
    `Replacing or deleting an object ${keeps ? "keeps its old version" : "loses what it held"}.`;
  const change = (
    <Confirm verb={isOn ? "Suspend" : "Enable"} title="Change versioning" action={set}>
      {effect(!isOn)} The versions that exist stay.
    </Confirm>
  );
  return (
    <Section title="Versioning" actions={loaded.value !== undefined && !lock && change}>
      <Await for={loaded}>
        {() => (
          <p>
            <span class={`badge ${isOn ? "good" : ""}`}>{status.toLowerCase() || "off"}</span>{" "}
            {effect(isOn)} {lock && "Object Lock is on, so this cannot change."}{" "}
            {retention && retentionText(retention)}
          </p>
        )}
      </Await>
    </Section>
  );
}

function Audit({ bucket }: Props): JSX.Element {
  const loaded = useLoad(() => fetchAudit(bucket).catch(nullIfNotFound));
  const vkey = useLoad(fetchAbout).value?.vkey;
  const begin = (): Promise<unknown> => putSetting(bucket, "cairn-audit");
  const openHistory = (event: Event): void => {
    event.preventDefault();
    navigateTo({ bucket, key: fieldsOf(event.currentTarget as HTMLFormElement)("key") });
  };
  const start = (
    <Confirm verb="Start audit" title={`Audit ${bucket}`} action={begin}>
      Its objects, and every later change, are committed to the log. This cannot be turned off.
    </Confirm>
  );
  return (
    <Section title="Audit" actions={loaded.value === null && start}>
      <Await for={loaded}>
        {(audit) => (
          <p>
            {audit
              ? "Changes are committed to the log. Save these lines outside the cluster now. With them, you can later check a proof without trusting the cluster:"
              : "Changes are not audited."}
          </p>
        )}
      </Await>
      {loaded.value && vkey && (
        <>
          <Copyable
            text={`export LOG_VKEY=${shellQuote(vkey)}\nexport ${auditVariableOf(bucket)}=${loaded.value.id}`}
          />
          <p>
            To check the whole bucket, run{" "}
            <Command
              line={`cairn s3 audit ${bucket} --deep ${trustWords(bucket, vkey, loaded.value.id)}`}
            />
            .
          </p>
          <form class="row" onSubmit={openHistory}>
            <Field label="Path of an object, also a deleted one" name="key" required />
            <Button label="Show history" type="submit" />
          </form>
        </>
      )}
    </Section>
  );
}
