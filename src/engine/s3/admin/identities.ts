/**
 * The admin routes behind `cairn s3 user`, `s3 group`, `s3 policy`, `s3 issuer` and `s3 role`. Users
 * and service accounts are listed with the access keys.
 */

import { type Task, toPromise } from "../../host/task.ts";
import { ProviderFailure } from "../api/sign-in/provider.ts";
import type { SignIn } from "../api/sign-in/sign-in.ts";
import { applyDeclaration, type DeclarationMode, declarationIn } from "../identity/declaration.ts";
import type { Directory } from "../identity/directory.ts";
import {
  editIdentities,
  editUndeclared,
  type IdentityEditor,
  readDirectory,
} from "../identity/edit.ts";
import { issuerNamed, revokeSubject } from "../identity/issuers.ts";
import type { GroupRow } from "../metadata/identities.ts";
import type { IssuerRow, RoleRow } from "../metadata/issuers.ts";
import { openIssuer } from "../policy/web-identity.ts";
import { S3Error } from "../protocol/errors.ts";
import type { S3Admin } from "./routes.ts";

type Named = { readonly name: string };
type ListedIdentities = {
  readonly groups: (Named & GroupRow & { readonly members: string[] })[];
  readonly policies: (Named &
    Record<"users" | "groups", string[]> & { isBuiltIn: boolean; text: string })[];
  readonly issuers: (Named & Omit<IssuerRow, "sealed" | "authority">)[];
  readonly roles: (Named & Omit<RoleRow, "id" | "claims"> & { claims: readonly string[] })[];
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
    issuers: directory.issuers
      .entries()
      .map(([name, { sealed: _, authority: __, ...issuer }]) => ({ name, ...issuer })),
    roles: directory.roles
      .entries()
      .map(([name, { id: _, ...role }]) => ({ name, ...role, claims: role.claims ?? [] })),
  };
}

export function* changeIdentities(
  admin: S3Admin,
  { changes, expects }: { readonly changes: object; readonly expects?: DeclarationMode },
): Task<{ secrets: Record<string, string>; disabledAccounts: string[] | undefined }> {
  const declaration = declarationIn(changes);
  return yield* editUndeclared(editorOf(admin), "", (directory) => ({
    secrets: applyDeclaration(directory, declaration, expects),
    disabledAccounts: disabledAccountsIn(directory),
  }));
}

/** The service accounts that a new secret has disabled, as the optional field of an answer. */
export const disabledAccountsIn = ({ disabledAccounts }: Directory): string[] | undefined =>
  disabledAccounts.length === 0 ? undefined : disabledAccounts;

export function* revokeSessions(
  admin: S3Admin,
  { issuer, subject }: { readonly issuer: string; readonly subject: string },
): Task<{ issuer: string; subject: string }> {
  yield* editIdentities(editorOf(admin), "", (directory) =>
    revokeSubject(directory, issuer, subject),
  );
  admin.table.logAccess("rights changed", { issuer, subject, change: "revoked" });
  return { issuer, subject };
}

/** Fetches an issuer's keys. Returns the issuer that its tokens must name, or why this node cannot use it. */
export async function checkIssuer(
  admin: S3Admin,
  signIn: SignIn,
  name: string,
): Promise<{ iss: string | null; problem: string | null }> {
  const row = issuerNamed(await toPromise(readDirectory(editorOf(admin))), name);
  const issuer = openIssuer(admin.keyring, name, row);
  if (issuer === null) return { iss: null, problem: "its secrets were lost with the cluster's" };
  try {
    const { metadata } = await signIn.providerOf(issuer).fetchAgain(issuer);
    return { iss: metadata.issuer, problem: null };
  } catch (error) {
    if (!(error instanceof S3Error)) throw error;
    return { iss: null, problem: error instanceof ProviderFailure ? error.reason : error.message };
  }
}
