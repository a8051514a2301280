/**
 * The admin routes behind `cairn s3 user`, `s3 group` and `s3 policy`. Users and service accounts are
 * listed with the access keys.
 */
import type { Task } from "../../host/task.ts";
import { applyDeclaration, type DeclarationMode, declarationIn } from "../identity/declaration.ts";
import { editIdentities, type IdentityEditor, readDirectory } from "../identity/edit.ts";
import type { GroupRow } from "../metadata/identities.ts";
import type { S3Admin } from "./routes.ts";

type Named = { readonly name: string };
type ListedIdentities = {
  readonly groups: (Named & GroupRow & { readonly members: string[] })[];
  readonly policies: (Named &
    Record<"users" | "groups", string[]> & { isBuiltIn: boolean; text: string })[];
};

export const editorOf = ({ table, keyring, view }: S3Admin): IdentityEditor => ({
  table,
  keyring,
  random: view.random,
});

export function* listIdentities(admin: S3Admin): Task<ListedIdentities> {
  const directory = yield* readDirectory(editorOf(admin));
  const members = directory.members();
  return {
    groups: directory.groups
      .entries()
      .map(([name, group]) => ({ name, ...group, members: members.get(name) ?? [] })),
    policies: [...directory.attachments()].map(([name, holders]) => ({
      name,
      isBuiltIn: directory.policies.get(name) === null,
      text: directory.policyText(name),
      ...holders,
    })),
  };
}

export function* changeIdentities(
  admin: S3Admin,
  { changes, expects }: { readonly changes: object; readonly expects?: DeclarationMode },
): Task<{ secrets: Record<string, string> }> {
  const declaration = declarationIn(changes);
  const secrets = yield* editIdentities(editorOf(admin), "", (directory) =>
    applyDeclaration(directory, declaration, expects),
  );
  return { secrets };
}
