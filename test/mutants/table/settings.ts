/** Deliberate bugs in the settings of `node run`, and in the key and the buckets that they ask for. */
import type { Edit, Mutant } from "../mutant.ts";

const tested = (name: string, file: string, title: string, edit: Edit): Mutant => ({
  name: `settings.${name}`,
  test: [file, title],
  edits: [edit],
});

const PRESETS = "s3/admin/presets";
const EMPTY = "operations/join/empty-variables";
const CLOSED = "a restart neither opens what an operator has closed";
const SECRET = "a new secret replaces the old one";

export const settingsMutants: readonly Mutant[] = [
  tested("install-makes-many-secrets", "node/install/decisions", "makes one secret", [
    "operations/install/choices",
    "facts.isFirst",
    "true",
  ]),
  tested("install-mixes-clusters", "node/install/decisions", "not brought into another cluster", [
    "secret !== found.secret",
    "false",
  ]),
  tested("every-user-is-known", "node/ports/socket-user", "are no strangers", [
    "known.includes(user)",
    "true",
  ]),
  tested("closed-socket-is-roots", "node/ports/socket-user", "has closed its socket", [
    "reply.readUInt32LE(REPLY.inode) === 0",
    "false",
  ]),
  tested("reset-socket-is-remote", "node/ports/socket-user", "makes a client remote", [
    "isOwnAddress(socket.remoteAddress)",
    "false",
  ]),
  tested("install-without-drain", "node/install/decisions", "finishes whatever earlier ones", [
    "machine.canDrain",
    "false",
  ]),
  tested("server-drives-ignored", "node/minio-settings", "several drives", [
    "drives.length === 1",
    "true",
  ]),
  tested("server-minio-data-ignored", "node/minio-settings", "several drives", [
    "refuse(foreign);",
    ";",
  ]),
  tested("server-certificate-ignored", "node/minio-settings", "several drives", [
    'entries?.includes("public.crt")',
    "false",
  ]),
  tested("server-protection-ignored", "node/minio-settings", "refused by name", [
    'mustAskNoProtection(name, env[name] ?? "");',
    ";",
  ]),
  tested("server-own-folder-is-bucket", "node/minio-settings", "empty folders", [
    "hasRun && OWN_FOLDER.test(name)",
    "false",
  ]),
  tested("server-misses-restored-node", "node/minio-settings", "a restored node", [
    "return «nodeDirIn(drives[0])»",
    "drives[0]",
  ]),
  tested("server-runs-unfinished-restore", "node/minio-settings", "a restored node", [
    "[CONFIG_FILE, CLUSTER_FILE, RESTORE_FOLDER].some(has)",
    "false",
  ]),
  tested("server-port-stays-open", "node/minio-settings", "closes again", [
    "otherPortWords(env)",
    "[]",
  ]),
  tested("single-calls-old-port", "node/minio-settings", "closes a stored console", [
    'settings.isSingle && "listen" in ports',
    "false",
  ]),
  tested("server-former-root-stays", "s3/presets", "a new root user", [
    "row.isRevoked || «isDroppedKey(row)» || row.limits",
    "false",
  ]),
  tested("ends-what-another-names", "s3/presets", "ends with the last node", [
    "«!isNamed(id)» && ended.push",
    "true",
  ]),
  tested("ends-without-a-member", "s3/presets", "has not told", [
    "(yield* this.ask(members)) < members.length",
    "false",
  ]),
  tested("restored-node-ends-access", "s3/presets", "only if they had some", [
    "!starts.value.hadPresets",
    "false",
  ]),
  tested("server-leaves-its-node", "node/minio-settings", "a node is never left", [
    "existsSync(join(given, CONFIG_FILE))",
    "false",
  ]),
  tested("server-live-too-early", "s3/gate", "from the first time", [
    'check === "live" && «!this.isStarting»',
    "true",
  ]),
  tested("empty-variable-removes", "node/empty-variables", "absent variables opens", [
    EMPTY,
    "«isOverridden» ?",
    "true",
  ]),
  tested("secret-replaces-kept-token", "node/empty-variables", "absent variables opens", [
    EMPTY,
    "verdicts.some(sparesAdminToken)",
    "false",
  ]),
  tested("single-grows-without-tls", "node/empty-variables", "grows only after", [
    "(markerOf(dir) ?? TLS_OFF) === TLS_OFF",
    "true",
  ]),
  tested("nbd-open-with-tls", "node/empty-variables", "NBD may leave loopback", [
    "!isNbdGuarded && !admitsAnyone",
    "tls === null && !admitsAnyone",
  ]),
  tested("secret-readable", "node/empty-variables", "only its owner", [
    "node/join/single",
    "0o600",
    "0o644",
  ]),
  tested("restart-opens-again", "s3/presets", CLOSED, [
    PRESETS,
    "wanted.includes(each) !== before.includes(each)",
    "wanted.includes(each)",
  ]),
  tested(
    "founds-beside-a-restore",
    "node/first-start",
    "founds nothing beside a restored directory",
    ["inner !== undefined", "false"],
  ),
  tested("own-rules-replaced", "s3/presets", CLOSED, [PRESETS, "stored !== json", "false"]),
  tested("public-block-ignored", "s3/presets", CLOSED, [
    PRESETS,
    'hasAccessBlock(rows, bucket, "BlockPublicPolicy")',
    "false",
  ]),
  tested("key-not-remembered", "s3/presets", "no longer name", [
    PRESETS,
    "yield* nameKey(admin, key.accessKey);",
    ";",
  ]),
  tested("copy-not-loaded", "node/copied-files", "stays unfinished", [
    "await mustLoad(dir, to, config);",
    ";",
  ]),
  tested("old-secret-cached", "s3/presets", SECRET, ["row.sealed.toBase64()", '""']),
  tested("revoked-key-holds-up", "s3/presets", SECRET, [
    PRESETS,
    "row?.isRevoked === true",
    "false",
  ]),
  tested("row-overwritten", "settings/keeper", "has just replaced", [
    "row.version !== (settingsRowIn(view)?.version ?? 0) + 1",
    "false",
  ]),
  tested("lagging-store-counts", "settings/keeper", "whose store lags", [
    "«row.version > (this.parts.adopted()?.version ?? 0)»;",
    "true",
  ]),
  tested("secret-in-the-clear", "settings/keeper", "a secret is encrypted", [
    "«isSecret(key)» ? { ...each",
    "false",
  ]),
  tested("contradiction-stored", "settings/keeper", "is refused, and nothing", [
    "if («refusal !== null») throw refusal;\n    return next;",
    "false",
  ]),
  tested("files-contradict-others", "settings/keeper", "files that contradict", [
    "«conflict === null» ? stated : current",
    "true",
  ]),
  tested("shared-before-finalizing", "settings/keeper", "until the upgrade is finalized", [
    "clusterFormatOf(view) < SHARED_SETTINGS_FORMAT",
    "false",
  ]),
  tested("lost-disk-withdraws", "settings/ledger", "withdraws nothing", [
    "members.length > 0 || «each === keep»",
    "false",
  ]),
  tested("founders-overruled", "settings/ledger", "keep their values", [
    '«disagrees» ? "differs"',
    "false",
  ]),
];
