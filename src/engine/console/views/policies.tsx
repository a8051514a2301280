/**
 * The page of named policies. The pages of users and groups attach them.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { checkName } from "../../s3/identity/credentials.ts";
import { BUILT_IN_POLICIES, parseNamedPolicy } from "../../s3/policy/named-policy.ts";
import { isBucketName } from "../../s3/protocol/request.ts";
import { listPolicies } from "../api/identities.ts";
import { callOperation } from "../api/session.ts";
import { ifSettingIs, type StringMap } from "../api/sign.ts";
import { checkedBy } from "../parts/checked.ts";
import { Confirm, Dialog, DialogButton, type FormReader } from "../parts/dialog.tsx";
import { Field, SafeText } from "../parts/elements.tsx";
import { Listing } from "../parts/listing.tsx";
import { Effects } from "./access.tsx";

const EXAMPLE = {
  Version: "2012-10-17",
  Statement: [
    {
      Effect: "Allow",
      Action: ["s3:GetBucketLocation", "s3:ListBucket", "s3:GetObject"],
      Resource: ["arn:aws:s3:::BUCKET", "arn:aws:s3:::BUCKET/*"],
    },
  ],
};

const ifPolicyIs = (document: object | null): StringMap =>
  ifSettingIs(document && JSON.stringify(document));

/** Throws for a policy that the node would refuse, or with a bucket that cannot exist. */
function checkPolicy(text: string): void {
  for (const path of parseNamedPolicy(text, "user").flatMap(({ paths = [] }) => paths)) {
    const [bucket = ""] = path.split("/");
    if (!/[*?$]/.test(bucket) && !isBucketName(bucket))
      throw new Error(`No bucket can be named ${bucket}. Put your bucket's name in its place.`);
  }
}

export function Policies(): JSX.Element {
  const create = (
    <DialogButton label="Create policy" class="main">
      <Editor document={EXAMPLE} />
    </DialogButton>
  );
  const row = ([name, document]: [string, object]): JSX.Element => (
    <tr key={name}>
      <th>
        <SafeText text={name} />
      </th>
      <td>
        <details>
          <summary>Show</summary>
          <pre>{JSON.stringify(document, null, 2)}</pre>
        </details>
      </td>
      <td class="actions">
        <DialogButton label="Edit">
          <Editor name={name} document={document} />
        </DialogButton>
        <Confirm
          verb="Delete"
          title="Delete this policy"
          isDanger
          action={() =>
            callOperation("DELETE remove-canned-policy", { name }, "", ifPolicyIs(document))
          }
          below={<Effects change={{ kind: "policy", name, text: null }} />}
        >
          <SafeText text={`Deleting ${name} cannot be undone.`} />
        </Confirm>
      </td>
    </tr>
  );
  return (
    <Listing
      title="Policies"
      create={create}
      columns={["Policy", "Document"]}
      load={listPolicies}
      textOf={([name]) => name}
    >
      {row}
    </Listing>
  );
}

function Editor({ name: old, document }: { name?: string; document: object }): JSX.Element {
  const [text, setText] = useState<string | null>(null);
  const save = async (field: FormReader): Promise<void> => {
    const name = old ?? field("name").trim();
    const conditions = ifPolicyIs(old === undefined ? null : document);
    await callOperation("PUT add-canned-policy", { name }, field("document"), conditions);
  };
  return (
    <Dialog
      title={old ?? "Create a policy"}
      verb={old ? "Save" : "Create"}
      action={save}
      onEdit={(field) => setText(field("document"))}
    >
      {old === undefined && (
        <Field
          label="Name"
          name="name"
          required
          {...checkedBy((text) => checkName("policy", text.trim()))}
        />
      )}
      {BUILT_IN_POLICIES.has(old ?? "") && (
        <p class="note warn">
          {old} is a built-in policy. What you save replaces it for everybody who has it. To keep
          it, create a policy with another name.
        </p>
      )}
      <label class="field">
        Document
        <textarea
          name="document"
          rows={18}
          required
          spellcheck={false}
          {...checkedBy(checkPolicy)}
          defaultValue={JSON.stringify(document, null, 2)}
        />
      </label>
      {old !== undefined && text && <Effects change={{ kind: "policy", name: old, text }} />}
    </Dialog>
  );
}
