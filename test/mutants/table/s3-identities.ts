/** Deliberate bugs in users, named policies, temporary keys and MinIO's admin API. */
import type { Edit, Mutant } from "../mutant.ts";

const inFile =
  (file: string) =>
  (name: string, title: string, edit: Edit): Mutant => ({
    name: `identity.${name}`,
    test: [`s3/identity/${file}`, title],
    edits: [edit],
  });
const [rights, directory, adminApi] = ["rights", "directory", "admin-api"].map(inFile);

const [accounts, tokens, sessions] = ["accounts", "tokens", "sessions"].map(inFile);
const [admission, owners] = ["admission", "owners"].map(inFile);

const WRONG = "a token with a wrong issuer";
const SESSION_ENDS = "a session ends with its expiry";
const ENDS = "a disabled user ends its derived keys";
const NO_MORE = "a derived key has no more than its parent";
const EXPIRE = "expire by the voters";

export const identityMutants: readonly Mutant[] = [
  accounts("accounts-outlive-secret", "a new secret disables", [
    "«old?.identity.parent === null» && sealed !== old.sealed",
    "false",
  ]),
  accounts("accounts-outlive-key-secret", "a new secret of a key", [
    "«old !== null» && sealed !== old.sealed",
    "false",
  ]),
  accounts("root-accounts-stay-on", "the root key's service accounts", [
    "parent: keyring.root.accessKey, isDisabled: «true»",
    "false",
  ]),
  {
    name: "identity.import-undoes-change",
    test: ["s3/import/identities", "later runs leave"],
    edits: [["state === wanted || !this.isChanged(subject, state)", "true"]],
  },
  {
    name: "identity.import-presumes-no-secret",
    test: ["s3/import/identities", "after a run without a record"],
    edits: [["...states, ...«secrets»]", "[]"]],
  },
  {
    name: "identity.import-presumes-no-state",
    test: ["s3/import/identities", "after a run without a record"],
    edits: [["...«states», ...secrets]", "[]"]],
  },
  {
    name: "identity.import-reopens-unrecorded-bucket",
    test: ["s3/import/destroying", "a policy that was deleted after a run without"],
    edits: [["(«isUnknown» ? [] : [ABSENT])", "false"]],
  },
  {
    name: "identity.import-opens-own-bucket",
    test: ["s3/import/identities", "no imported key reaches"],
    edits: [["bucket.startsWith(start)", "false"]],
  },
  owners("declared-is-changed", "a change to the declared", [
    "«found !== undefined») throw refusalOf",
    "false",
  ]),
  owners("start-enables", "no start enables it", ["isDisabled: «isShut» ||", "false"]),
  owners("disabled-plain-key-works", "a plain key is disabled", [
    "|| «row.limits?.isDisabled») return null",
    "false",
  ]),
  owners("plain-key-never-expires", "a plain key is disabled", [
    "row.limits?.expiresMs ?? undefined",
    "undefined",
  ]),
  owners("expired-key-assumes-role", "a plain key is disabled", [
    "s3/api/auth/sts",
    "checkKeyExpiry(key, nowMs);",
    ";",
  ]),
  owners("group-takes-its-deny", "a group with users", [
    "(denying ?? testing) !== undefined",
    "false",
  ]),
  owners("name-revokes-nothing", "revoked by the name", ["(web.namesRevokedMs ?? 0)", "Infinity"]),
  inFile("access-lines")("misplaced-secret-logged", "no secret", [
    "«accessKey.slice(0, 4)»}…",
    "accessKey",
  ]),
  inFile("missing-bucket")("admin-action-shows-buckets", "only a key with a right", [
    "paths?.length !== 0",
    "true",
  ]),
  inFile("missing-bucket")("missing-bucket-shows", "an outsider alike", [
    "if («isForMissingBucket(call, route)»)",
    "false",
  ]),
  admission("open-role-stored", "admits no stranger", [
    "if («!role.isFromSettings» && isPublicIssuer(url",
    "false",
  ]),
  admission("open-role-admits", "admits no stranger", [
    "const isPublic = «isPublicIssuer(token.iss)»",
    "false",
  ]),
  admission("condition-ignored", "every condition", [
    "if («!claims(name).some((value) => fitsAny(all, value))»)",
    "false",
  ]),
  admission("unverified-email-counts", "unverified", ["claims: «withoutUnverified(all)»", "all"]),
  admission("slash-enters-folder", "a slash", ["if («isInPath» && claim", "false"]),
  admission("providers-share-name", "two providers", ["«nameSpace === null» || isUnique", "true"]),
  sessions("named-deny-deleted", "a token can name is not deleted", ["if («gain»)", "false"]),
  adminApi("parents-secret-set", "sets its parent's secret", [
    "if («name === admin.holder» && name !==",
    "false",
  ]),
  adminApi("inline-policy-escaped", "gets no key of its parent", [
    "if («own.inline !== null» ||",
    "false",
  ]),
  adminApi("expiry-escaped", "gets no key of its parent", ["own.expiresMs !== null", "false"]),
  adminApi("sibling-taken-over", "gets no key of its parent", ["if («takesOver» ||", "false"]),
  rights("disabled-parent-works", ENDS, ["parent === null || «user?.isDisabled»", "false"]),
  rights("disabled-account-works", ENDS, [
    "if («row?.identity?.isDisabled === true») return null",
    "false",
  ]),
  rights("namesake-revives", ENDS, ["(parent?.identity?.generation ?? 0) !== generation", "false"]),
  rights("leader-ignores-parent", ENDS, ["«isKeyOff(parent)» ||", "false"]),
  rights("policies-cached-for-good", "a Deny wins", [
    "[«identityKeys.revision()», ...[...new Set(owners)]",
    'identityKeys.group("")',
  ]),
  rights("grants-cached-for-good", "follows the grants", [
    "owners: [«derivation.parent»]",
    "accessKey",
  ]),
  rights("inline-ignored", NO_MORE, ["if («inline !== null» && this.effectOf", "false"]),
  rights("inline-ignored-for-account", "follows the grants", ["identity.inline !== null", "false"]),
  rights("bucket-allows-account", NO_MORE, [
    "(«!isAllow» && principals.includes(call.accessKey))",
    "true",
  ]),
  rights("own-deny-ignored", "a Deny wins", ["[...named, ...identity.denies]", "named"]),
  rights("disabled-group-counts", "a Deny wins", ["(«group.isDisabled» ? ofDisabled", "false"]),
  rights("disabled-group-denies-nothing", "disabling a group", [
    "[text] : «denyingPartOf(text)»",
    "[]",
  ]),
  rights("disabled-group-evades-condition", "disabling a group", [
    "&& «isAboutGroups(condition)» ?",
    "false",
  ]),
  rights("header-never-expires", EXPIRE, [
    "if («canExpire(call)») yield* refuseExpiredKey",
    "false",
  ]),
  rights("form-never-expires", EXPIRE, ["s3/api/objects/post", "checkKeyExpiry(key, nowMs);", ";"]),
  rights("token-renews-itself", "AssumeRole refuses", [
    '(key.identity?.kind ?? "user") !== "user"',
    "false",
  ]),
  rights("wildcard-publishes", "a wildcard neither", [
    "GOVERNED.includes(name) ? «spelled === pattern»",
    "true",
  ]),
  rights("wildcard-administers", "a wildcard neither", [
    "isOfS3(name) || !isOfS3(pattern)",
    "true",
  ]),
  rights("creator-publishes", "a new bucket is public", ['!may("PutBucketAcl")', "false"]),
  directory("revision-unchecked", "random changes at the same time", [
    "identityRevisionOf(rows) !== revision",
    "false",
  ]),
  directory("revocation-undone", "does not undo a revocation", [
    "if («!isSame») throw new LeaderRefusal",
    "false",
  ]),
  directory("takes-a-key", "no name is taken", ["if («isAlone» || accessKey", "false"]),
  directory("account-of-a-stranger", "conflicts is left out", [
    "Object.hasOwn(users, parent)",
    "false",
  ]),
  adminApi("user-promotes-itself", "may change its own secret", [
    "if («policies !== undefined») admin.require",
    "false",
  ]),
  adminApi("any-settings-key-is-root", "only the root key", [
    "«services.minio !== undefined» && row?.name",
    "true",
  ]),
  adminApi("user-poses-as-root", "only the root key", [
    "PRESET_KEY_NAME && «row.identity === null»",
    "true",
  ]),
  adminApi("account-widens-itself", "only for itself", [
    'this.call.caller.key?.identity?.kind === "user"',
    "true",
  ]),
  adminApi("account-for-another", "only for itself", [
    'admin.require("admin:CreateServiceAccount", parent);',
    ";",
  ]),
  adminApi("takes-version-2", "takes no signature", [
    "signature?.version !== ALGORITHM",
    "signature === null",
  ]),
  directory("namesake-inherits", "not given out again", [
    "bucket !== undefined && this.isDeleted(name)",
    "false",
  ]),
  directory("named-row-erased", "not given out again", ["!this.allowedIn.has(name)", "true"]),
  accounts("narrowed-root-stays-root", "grants were narrowed", [
    "row?.grants.includes(ALL_RIGHTS) === true",
    "true",
  ]),
  accounts("live-account-makes-room", "expired first", ["(this.agreedMs ?? -1)", "this.nowMs"]),
  adminApi("disabling-not-denied", "a Deny of disabling", [
    'accountEffect(call, action) === "deny"',
    "false",
  ]),
  tokens("any-issuer", WRONG, ["iss !== metadata.issuer", "false"]),
  tokens("any-audience", WRONG, ["![aud].flat().includes(audience)", "false"]),
  tokens("azp-always-counts", WRONG, ["!(«acceptsAzp» && azp", "true"]),
  tokens("azp-without-audience", WRONG, ["audience && «hasAudience»", "true"]),
  sessions("negated-set-accepted", "a negated operator with a set", [
    "isNegated && set !== undefined",
    "false",
  ]),
  tokens("expiry-tolerated", WRONG, ["exp * 1_000 <= nowMs", "false"]),
  tokens("withdrawn-key-stays", "a withdrawn key ends", ["return «isFresh» ? known", "true"]),
  tokens("bearer-sent-anywhere", "a bearer token goes only", [
    'origins.includes(URL.parse(url)?.origin ?? "none")',
    "true",
  ]),
  tokens("keys-over-http", "a bearer token goes only", ['access.url.startsWith("http:")', "true"]),
  sessions("claim-is-wildcard", "fills a variable as text", [
    "return value.replace(/[*?]/g, «literalOf»)",
    "String",
  ]),
  sessions("empty-claim-matches", "fills a variable as text", ["literalOf) || «NO_MATCH»", '""']),
  sessions("role-of-other-issuer", "a role admits only", ["null : «name === role.issuer»", "true"]),
  sessions("issuer-revives-session", SESSION_ENDS, [
    "issuerIdOf(issuer) !== web.issuerId",
    "false",
  ]),
  sessions("role-revives-session", SESSION_ENDS, ["role?.id !== id", "role === null"]),
  sessions("unbound-subject-stays", SESSION_ENDS, [
    "!admits(role, { subject: web.subject, groups, claims })",
    "false",
  ]),
  sessions("lost-deny-ignored", SESSION_ENDS, ['texts.includes("")', "false"]),
  sessions("omitted-claim-ignored", "long claims stay out", [
    "web.omitted.some((name) => namesClaim(texts, name))",
    "false",
  ]),
  sessions("revoked-session-stays", "a revocation ends", ["revokedMs !== web.revokedMs", "false"]),
  sessions("revoked-token-works", "a revocation ends", [
    "(iat - AHEAD_SECONDS_MAX) * 1_000 <= lastMs",
    "false",
  ]),
  sessions("leader-takes-deleted-issuer", "the leader refuses", [
    "!rows.has(issuerKeys.issuer(issuer))",
    "false",
  ]),
];
