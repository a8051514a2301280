/** Bugs that let an open stream or connection outlive its credential. */
import type { Edit, Mutant } from "../mutant.ts";

const byTest = (name: string, test: [string, string], edit: Edit): Mutant => ({
  name: `access.${name}`,
  test,
  edits: [edit],
});
const TOKEN: [string, string] = ["node/credentials", "every stream of a removed token"];

export const openAccessMutants: readonly Mutant[] = [
  byTest("request-outlives-token", TOKEN, ["this.exchange?.hasLostAccess() === true", "false"]),
  byTest("etcd-stream-outlives-token", TOKEN, ["opened.caller?.grants !== null", "true"]),
  byTest(
    "connection-outlives-authority",
    ["node/credentials", "the connections of a removed authority"],
    ["!hasShrunk", "true"],
  ),
  byTest(
    "upload-outlives-key",
    ["s3/access", "its key is revoked while"],
    ["s3/api/call", "caller.key === null", "true"],
  ),
];
