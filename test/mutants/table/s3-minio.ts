/** Deliberate bugs in MinIO's extensions of S3. */
import type { Edit, Mutant } from "../mutant.ts";

const bug = (name: string, title: string, edit: Edit): Mutant => ({
  name: `minio.${name}`,
  test: ["s3/minio-extensions", title],
  edits: [edit],
});

export const minioMutants: readonly Mutant[] = [
  bug("extension-ignored", "an extension that Cairn lacks", [
    'name.startsWith("x-minio-")',
    "false",
  ]),
  bug("listing-shows-metadata", "listings and reads show", [
    'if («!permissions.allows({ action: "GetObject", ...named })») return tagsXml',
    "false",
  ]),
  bug("force-unauthorised", "removes every version at", [
    'permissions.require({ action: "DeleteObject", key, versionId });',
    ";",
  ]),
  bug("force-takes-neighbours", "removes every version at", [
    "isOneKey && key !== prefix",
    "false",
  ]),
  bug("acls-stay-on", "public ACLs are in force", ["services.minio?.ignoresAcls !== true", "true"]),
  bug("force-unsigned", "must be signed", ['signed?.split(";").includes(FORCE_HEADER)', "true"]),
];
