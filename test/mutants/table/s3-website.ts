/** Deliberate bugs by which a website shows too much, leads elsewhere, or gets a host that is not its own. */
import type { Edit, Mutant } from "../mutant.ts";

const bugIn =
  (file: string) =>
  (name: string, title: string, edit: Edit): Mutant => ({
    name: `website.${name}`,
    test: [file, title],
    edits: [edit],
  });
const [pages, certificates] = [bugIn("s3/website/pages"), bugIn("s3/website/certificates")];

export const websiteMutants: readonly Mutant[] = [
  pages("private-page", "only what a stranger", ["«isAllowed» && exists(call, call.key)", "true"]),
  pages("private-error-page", "only what a stranger", [
    'exists(call, key) && «permissions.allows({ action: "GetObject", key })»',
    "true",
  ]),
  pages("tells-hidden-names", "a condition on tags", [
    "hidesNothing(permissions, call.key)",
    "true",
  ]),
  pages("takes-keys", "takes no credentials", ["S3_HEADER.test(name)", "false"]),
  pages("redirects-elsewhere", "no request chooses", ['path.replace(/^\\//, "%2F")', "path"]),
  pages("host-claimed-twice", "the leader refuses a host", [
    "claimantOf(rows, host) !== null",
    "false",
  ]),
  pages("any-key-takes-a-host", "a key for one bucket", [
    '!keyAllows(call, "CreateBucket", host)',
    "false",
  ]),
  pages("serves-a-service-host", "no site gets a name", ["isServiceHost(host, names)", "false"]),
  certificates("name-changes-trust", "the same client certificate", [
    "...«(tls as SecureContextOptions)»",
    "{}",
  ]),
  certificates("hides-own-certificate", "a name gets its", [
    "byName.ownNames.includes(name)",
    "false",
  ]),
  bugIn("backup/ended-access")("restore-turns-it-on", "a website that was turned off", [
    "websiteOf(later.rows, then.id) === null",
    "false",
  ]),
];
