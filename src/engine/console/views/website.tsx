/**
 * The website among a bucket's settings.
 */
import type { JSX } from "preact";
import { SCHEMAS } from "../../s3/api/body/xml-schemas.ts";
import { jsonToXml, xmlToJson } from "../../s3/api/buckets/setting-json.ts";
import { publicExtentOf } from "../../s3/api/survey/answer.ts";
import {
  editedWebsite,
  targetText,
  WEBSITE_ROOT,
  websiteFacts,
} from "../../s3/api/website/edit.ts";
import type { Website } from "../../s3/metadata/website.ts";
import { readXml } from "../api/read-xml.ts";
import { callS3, nullIfNotFound } from "../api/session.ts";
import { ifSettingIs } from "../api/sign.ts";
import { Confirm, Dialog, DialogButton, type FormReader } from "../parts/dialog.tsx";
import { Await, Command, Field, PropertyList, Section } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";
import { useAccess } from "./access.tsx";

const websiteIn = (document: string): Website =>
  xmlToJson(readXml(document), WEBSITE_ROOT, SCHEMAS[WEBSITE_ROOT] ?? {}) as Website;

export function WebsiteSection({ bucket }: { readonly bucket: string }): JSX.Element {
  const target = { path: bucket, query: { website: "" } };
  const loaded = useLoad(() => callS3(target).catch(nullIfNotFound));
  const document = loaded.value?.responseText ?? null;
  const website = document === null ? null : websiteIn(document);
  const redirect = website?.RedirectAllRequestsTo;
  const save = (field: FormReader): Promise<unknown> => {
    const redirectTo = field("redirect");
    const pages = redirectTo === "" && { index: field("index"), error: field("error") };
    const edited = editedWebsite(website, { redirectTo, hosts: field("hosts"), ...pages });
    const body = jsonToXml(WEBSITE_ROOT, edited);
    return callS3({ ...target, method: "PUT", headers: ifSettingIs(document), body });
  };
  const remove = (): Promise<unknown> =>
    callS3({ ...target, method: "DELETE", headers: ifSettingIs(document) });
  const actions = (
    <>
      <DialogButton label={website === null ? "Turn website on" : "Edit website"}>
        <Dialog title={`The website of ${bucket}`} verb="Save" action={save}>
          <Field
            label="Index"
            name="index"
            defaultValue={website?.IndexDocument?.Suffix ?? "index.html"}
          />
          <Field label="Error page" name="error" defaultValue={website?.ErrorDocument?.Key ?? ""} />
          <Field
            label="Hosts"
            name="hosts"
            defaultValue={website?.Hosts?.join(" ") ?? ""}
            hint="Names such as www.example.com, with spaces between them."
          />
          <Field
            label="Redirect everything to"
            name="redirect"
            defaultValue={redirect === undefined ? "" : targetText(redirect)}
            hint="A URL such as https://example.com, in place of the pages and the routing rules."
          />
        </Dialog>
      </DialogButton>
      {website !== null && (
        <Confirm
          verb="Turn website off"
          title={`The website of ${bucket}`}
          isDanger
          action={remove}
        >
          Its hosts and routing rules are deleted. What is public stays so on the S3 port.
        </Confirm>
      )}
    </>
  );
  return (
    <Section title="Website" actions={loaded.value !== undefined && actions}>
      <Await for={loaded}>
        {() =>
          website === null ? (
            <p>This bucket is no website.</p>
          ) : (
            <SiteFacts bucket={bucket} website={website} />
          )
        }
      </Await>
    </Section>
  );
}

function SiteFacts({ bucket, website }: { bucket: string; website: Website }): JSX.Element {
  const place = useAccess({ bucket, as: "" }).value?.places[0];
  const extent = place && website.IndexDocument && publicExtentOf(place);
  return (
    <>
      <PropertyList facts={websiteFacts(website, place?.website)} />
      {extent === "none" && (
        <p class="note warn">
          Nothing here is public yet, so every page gets 403.{" "}
          <Command line={`cairn s3 bucket public ${bucket}`} /> publishes all of it.
        </p>
      )}
      {extent === "some" && <p class="note">Pages outside the public places get 403.</p>}
      {place?.website?.urls.length === 0 && (
        <p class="note warn">
          This node has no website port. Add <code>--website-port 7108</code> to the command that
          starts it, on each machine.
        </p>
      )}
    </>
  );
}
