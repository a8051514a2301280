/**
 * The pages of users and of groups. Both have policies, can be disabled, and name each other.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { checkAccessKey, checkName, checkSecret } from "../../s3/identity/credentials.ts";
import {
  deleteHolder,
  type Holder,
  type HolderKind,
  listGroups,
  listUsers,
  NAMES_OF,
  NOBODY,
  saveHolder,
  toggleHolder,
} from "../api/identities.ts";
import { callOperation } from "../api/session.ts";
import { checkedBy } from "../parts/checked.ts";
import { Confirm, Dialog, DialogButton, type FormReader } from "../parts/dialog.tsx";
import { Field, SafeText } from "../parts/elements.tsx";
import { Listing } from "../parts/listing.tsx";
import { messageOf, useLoad } from "../parts/state.ts";
import { Effects, KeyAccessButton } from "./access.tsx";

type Typed = Pick<Holder, "name" | "policies" | "links">;
type Account = { readonly accessKey: string };

const accountsOf = async (user: string): Promise<Account[]> =>
  (await callOperation<{ accounts: Account[] }>("GET list-service-accounts", { user })).accounts;

const KINDS = {
  user: { title: "Users", columns: ["User", "Policies", "Groups"], load: listUsers },
  group: { title: "Groups", columns: ["Group", "Policies", "Members"], load: listGroups },
};

export function Holders({ kind }: { kind: HolderKind }): JSX.Element {
  const create = (
    <DialogButton label={`Create ${kind}`} class="main">
      <Editor kind={kind} old={NOBODY} />
    </DialogButton>
  );
  return (
    <Listing {...KINDS[kind]} create={create} textOf={({ name }) => name}>
      {(holder) => <Row key={holder.name} kind={kind} holder={holder} />}
    </Listing>
  );
}

function Row({ kind, holder }: { kind: HolderKind; holder: Holder }): JSX.Element {
  const { name, isDisabled, policies, links, grants } = holder;
  const verb = isDisabled ? "Enable" : "Disable";
  return (
    <tr>
      <th>
        <SafeText text={name} /> {isDisabled && <span class="badge warn">disabled</span>}
      </th>
      <td data-column="Policies">
        <SafeText text={policies.join(", ") || (grants.length === 0 ? "–" : "")} />
        {grants.length > 0 && (
          <p>
            <SafeText text={`Grants: ${grants.join(", ")}`} />
          </p>
        )}
      </td>
      <td data-column={kind === "user" ? "Groups" : "Members"}>
        <SafeText text={links.join(", ") || "–"} />
      </td>
      <td class="actions">
        {kind === "user" && <KeyAccessButton name={name} />}
        <DialogButton label="Edit">
          <Editor kind={kind} old={holder} />
        </DialogButton>
        <Confirm
          verb={verb}
          title={`${verb} this ${kind}`}
          action={() => toggleHolder(kind, holder)}
          below={<Effects change={{ kind, name, isDisabled: !isDisabled }} />}
        />
        <Confirm
          verb="Delete"
          title={`Delete this ${kind}`}
          isDanger
          action={() => deleteHolder(kind, holder)}
          below={<Effects change={{ kind, name, isDeleted: true }} />}
        >
          <SafeText text={`Deleting ${name} cannot be undone.`} />
          {kind === "user" && <EndingAccounts parent={name} load={accountsOf} />}
        </Confirm>
      </td>
    </tr>
  );
}

/** Names the service accounts that a deletion of their parent ends. */
export function EndingAccounts(props: {
  parent: string;
  load(parent: string): Promise<readonly Account[]>;
}): JSX.Element {
  const { value, error } = useLoad(() => props.load(props.parent));
  if (error !== undefined) return <> Its service accounts end with it, and could not be listed.</>;
  if (value === undefined) return <> Looking for its service accounts…</>;
  const names = value.map(({ accessKey }) => accessKey).join(", ");
  return (
    <SafeText
      text={
        names ? ` These service accounts end with it: ${names}.` : " It has no service accounts."
      }
    />
  );
}

function Editor({ kind, old }: { kind: HolderKind; old: Holder }): JSX.Element {
  const isNew = old === NOBODY;
  const [typed, setTyped] = useState<Typed | null>(null);
  const typedIn = (field: FormReader): Typed => {
    const ticked = (boxes: string): string[] => field(boxes).split("\n").filter(Boolean);
    const name = old.name || field("name").trim();
    return { name, policies: ticked("Policies"), links: ticked(linksTitle) };
  };
  const save = (field: FormReader): Promise<void> =>
    saveHolder(kind, { ...old, ...typedIn(field) }, field("secret").trim());
  const checkNewName = (text: string): void =>
    kind === "user" ? checkAccessKey(text.trim()) : checkName(kind, text.trim());
  const [linksTitle, linked] =
    kind === "user" ? ["Groups", NAMES_OF.group] : ["Members", NAMES_OF.user];
  return (
    <Dialog
      title={old.name || `Create a ${kind}`}
      verb={isNew ? "Create" : "Save"}
      action={save}
      onEdit={(field) => setTyped(typedIn(field))}
    >
      {isNew && <Field label="Name" name="name" required {...checkedBy(checkNewName)} />}
      {kind === "user" && (
        <Field
          label="Secret key"
          name="secret"
          required={isNew}
          {...checkedBy(checkSecret)}
          hint={
            isNew
              ? "It is not shown again."
              : "Leave it empty to keep the present one. A new one disables the user's service accounts."
          }
        />
      )}
      <Choices title="Policies" chosen={old.policies} load={NAMES_OF.policy} />
      <Choices title={linksTitle} chosen={old.links} load={linked} />
      {typed?.name && <Effects change={{ kind, ...typed }} />}
    </Dialog>
  );
}

/** A box for each name. The chosen ones are there even if the list cannot be loaded. */
function Choices(props: {
  title: string;
  chosen: readonly string[];
  load(): Promise<string[]>;
}): JSX.Element {
  const { title, chosen } = props;
  const { value = [], error } = useLoad(props.load);
  const names = [...new Set([...chosen, ...value])];
  return (
    <fieldset class="row choices">
      <legend>{title}</legend>
      {names.map((name) => (
        <Field
          key={name}
          label={name}
          name={title}
          value={name}
          type="checkbox"
          defaultChecked={chosen.includes(name)}
        />
      ))}
      <small>
        {error === undefined ? names.length === 0 && "There are none." : messageOf(error)}
      </small>
    </fieldset>
  );
}
