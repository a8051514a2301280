/**
 * Access keys and their grants. The admin token manages them, and a key sees only its own grants.
 */

import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { expiryOf, expiryText } from "../../admin/key-state.ts";
import { shellQuote } from "../../base/text.ts";
import { type Grant, grantText, parseGrant } from "../../s3/policy/keys.ts";
import { placePrefixOf } from "../../s3/policy/place.ts";
import { isBucketName } from "../../s3/protocol/request.ts";
import { type Key, listKeys, NewKey } from "../api/keys.ts";
import { callAdmin, fetchAbout, type OwnIdentity, requireSession } from "../api/session.ts";
import type { StringMap } from "../api/sign.ts";
import { checkedBy } from "../parts/checked.ts";
import { Confirm, Dialog, DialogButton, dialog, type FormReader } from "../parts/dialog.tsx";
import { Button, Command, Copyable, Field, SafeText, Section } from "../parts/elements.tsx";
import { Listing } from "../parts/listing.tsx";
import { useLoad } from "../parts/state.ts";
import { Effects, KeyAccessButton } from "./access.tsx";
import { TOKEN_HINT } from "./sign-in.tsx";
import { EndingAccounts } from "./users.tsx";

const RIGHTS = Object.entries({
  r: "read",
  w: "write",
  l: "list",
  d: "delete",
  a: "configure",
  k: "set locks",
  b: "bypass locks",
});

const STATE_WORDS: StringMap = {
  "parent-off": "its parent is disabled or expired",
  "old-root": "former root key",
};

/** A grant as its fields show it. */
type TypedGrant = Readonly<Record<"bucket" | "place" | "rights", string>>;

const NEW_GRANT: TypedGrant = { bucket: "", place: "", rights: "rl" };

const grantOf = ({ bucket, place, rights }: TypedGrant): Grant => ({
  bucket,
  prefix: placePrefixOf(place) || null,
  rights,
});

function typedGrantOf(text: string): TypedGrant {
  const { bucket, prefix, rights } = parseGrant(text);
  const place = prefix ?? "";
  return { bucket, place: placePrefixOf(place) === place ? place : `${place}*`, rights };
}

function checkBucket(bucket: string): void {
  if (bucket !== "*" && !isBucketName(bucket)) throw new Error(`No bucket can be named ${bucket}.`);
}

function checkRights({ prefix, rights }: Grant): void {
  if (rights === "") throw new Error("Tick a right, or remove this grant.");
  if (prefix !== null && rights.includes("a"))
    throw new Error("The right to configure works only for a whole bucket. Give it its own grant.");
}

const placeOf = ({ bucket, prefix }: Grant): string => (prefix ? `${bucket}/${prefix}*` : bucket);

function grantLine(grant: Grant): JSX.Element {
  const rights = RIGHTS.flatMap(([letter, word]) => (grant.rights.includes(letter) ? word : []));
  return (
    <p>
      <SafeText text={placeOf(grant).replace(/^\*/, "All buckets")} />{" "}
      <small>{rights.join(", ")}</small>
    </p>
  );
}

/** Says where the rights of a user or a service account come from. */
function identityLine({ parent, policies, groups }: OwnIdentity): JSX.Element {
  const parts = [
    parent === null ? "User" : `Service account of ${parent}`,
    policies.length > 0 ? `policies: ${policies.join(", ")}` : [],
    groups.length > 0 ? `groups: ${groups.join(", ")}` : [],
  ];
  return (
    <p>
      <SafeText text={parts.flat().join("; ")} />
    </p>
  );
}

export const Keys = (): JSX.Element => (requireSession().token === null ? <OwnKey /> : <AllKeys />);

function OwnKey(): JSX.Element {
  const { accessKey, grants, identity, sessionToken } = requireSession();
  const hasAdminToken = useLoad(fetchAbout).value?.hasAdminToken ?? true;
  return (
    <Section title={`Your key, ${accessKey}`}>
      {identity && identityLine(sessionToken ? { ...identity, parent: null } : identity)}
      {grants.map(grantLine)}
      <p class="note">
        {hasAdminToken ? (
          `To manage keys, sign in with the admin token. ${TOKEN_HINT}`
        ) : (
          <>
            This node has no admin token, so keys are managed with commands such as{" "}
            <Command line="cairn s3 key list" />.
          </>
        )}
      </p>
    </Section>
  );
}

const accountsOf = async (parent: string): Promise<Key[]> =>
  (await listKeys()).filter(({ identity }) => identity?.parent === parent);

function DeleteKey({ accessKey, identity, digest }: Key): JSX.Element {
  const kind =
    identity === undefined ? "key" : identity.parent === null ? "user" : "service account";
  const body = { accessKey, ifDigest: digest, freesName: kind !== "key" };
  return (
    <Confirm
      verb="Delete"
      title={`Delete this ${kind}`}
      isDanger
      action={() => callAdmin("revoke", body)}
    >
      {accessKey} and its shared links stop working at once. This cannot be undone.
      {kind === "key" && " No key or user can have this ID again."}
      <EndingAccounts parent={accessKey} load={accountsOf} />
    </Confirm>
  );
}

function titleOf({ isRoot, name, identity, accessKey }: Key): string {
  if (isRoot) return "Root key";
  return name ?? (identity?.parent === null ? accessKey : "Unnamed");
}

function AllKeys(): JSX.Element {
  const row = (key: Key): JSX.Element => (
    <tr key={key.accessKey}>
      <th>
        <SafeText text={titleOf(key)} />
        {!["active", "root"].includes(key.state) && (
          <>
            {" "}
            <span class="badge warn">{STATE_WORDS[key.state] ?? key.state}</span>
          </>
        )}
        {titleOf(key) !== key.accessKey && <p class="muted">{key.accessKey}</p>}
      </th>
      <td>
        {key.identity && identityLine(key.identity)}
        {key.identity?.inlinePolicy && <p class="muted">Narrowed by an inline policy</p>}
        {expiryOf(key) !== null && <p class="muted">Valid until {expiryText(expiryOf(key))}</p>}
        {key.grants.map(parseGrant).map(grantLine)}
      </td>
      <td class="actions">
        <KeyAccessButton name={key.accessKey} />
        {!key.isRoot && (
          <>
            {key.identity === undefined && (
              <DialogButton label="Edit">
                <KeyEditor old={key} />
              </DialogButton>
            )}
            <DeleteKey {...key} />
          </>
        )}
      </td>
    </tr>
  );
  const create = (
    <DialogButton label="Create key" class="main">
      <KeyEditor />
    </DialogButton>
  );
  return (
    <Listing
      title="Access keys"
      create={create}
      columns={["Key", "Grants"]}
      load={listKeys}
      textOf={(key) => `${titleOf(key)} ${key.accessKey}`}
    >
      {row}
    </Listing>
  );
}

function KeyEditor({ old }: { old?: Key }): JSX.Element {
  const [grants, setGrants] = useState(old?.grants.map(typedGrantOf) ?? [NEW_GRANT]);
  const [fresh] = useState(() => new NewKey());
  // After Cancel or a sign-out, nobody may see the secret, and so nobody could use the key.
  useLayoutEffect(() => () => void fresh.abandon(), []);
  const save = async (field: FormReader): Promise<unknown> => {
    const body = {
      name: field("name"),
      grants: grants.map((each) => grantText(grantOf(each))),
    };
    if (grants.length === 0) throw new Error("A key needs a grant.");
    if (old !== undefined)
      return callAdmin("update-key", { ...body, accessKey: old.accessKey, ifDigest: old.digest });
    const { accessKey, secretKey } = await fresh.save(body);
    return dialog.set(
      <Dialog title="The key is created">
        <p class="note warn">Copy the secret now. It is not shown again.</p>
        <Copyable
          text={`export AWS_ACCESS_KEY_ID=${accessKey}\nexport AWS_SECRET_ACCESS_KEY=${shellQuote(secretKey)}`}
        />
      </Dialog>,
    );
  };
  const editor = (grant: TypedGrant, at: number): JSX.Element => {
    const { bucket, place, rights } = grant;
    const change = (changes: Partial<TypedGrant>): void =>
      setGrants(grants.with(at, { ...grant, ...changes }));
    const toggle = (letter: string): void =>
      change({ rights: rights.includes(letter) ? rights.replaceAll(letter, "") : rights + letter });
    return (
      <fieldset class="stack" aria-label={`Grant ${at + 1}`}>
        <div class="row">
          <Field
            label="Bucket, or * for all"
            required
            {...checkedBy(checkBucket)}
            value={bucket}
            onInput={(event) => change({ bucket: event.currentTarget.value })}
          />
          <Field
            label="Prefix, if any"
            hint="It is a folder, unless it ends in *."
            {...checkedBy(() =>
              parseGrant(grantText({ ...grantOf(grant), bucket: "*", rights: "r" })),
            )}
            value={place}
            onInput={(event) => change({ place: event.currentTarget.value })}
          />
        </div>
        <div class="row">
          {RIGHTS.map(([letter, word]) => (
            <Field
              key={letter}
              label={word}
              type="checkbox"
              checked={rights.includes(letter)}
              onChange={() => toggle(letter)}
              {...(letter === "a" && checkedBy(() => checkRights(grantOf(grant))))}
            />
          ))}
        </div>
        {bucket && grantLine(grantOf(grant))}
        <Button label="Remove grant" onClick={() => setGrants(grants.toSpliced(at, 1))} />
      </fieldset>
    );
  };
  return (
    <Dialog title={old?.accessKey ?? "Create a key"} verb={old ? "Save" : "Create"} action={save}>
      <Field label="Name" name="name" defaultValue={old?.name ?? ""} />
      {grants.map(editor)}
      <Button label="Add grant" onClick={() => setGrants([...grants, NEW_GRANT])} />
      {grants.length > 0 && grants.every(({ bucket, rights }) => bucket && rights) && (
        <Effects
          change={{
            kind: "key",
            name: old?.accessKey ?? "",
            grants: grants.map(grantOf).map(grantText),
          }}
        />
      )}
    </Dialog>
  );
}
