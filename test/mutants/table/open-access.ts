/** Bugs that let an open stream or connection outlive its credential. */
import type { Edit, Mutant } from "../mutant.ts";

const byTest = (name: string, test: [string, string], edit: Edit): Mutant => ({
  name: `access.${name}`,
  test,
  edits: [edit],
});
const PARTS = "node/open-access";

export const openAccessMutants: readonly Mutant[] = [
  byTest(
    "request-outlives-token",
    [PARTS, "a waiting request is cut"],
    ["this.exchange?.hasLostAccess() === true", "false"],
  ),
  byTest(
    "etcd-stream-outlives-token",
    ["kv/etcd/api", "a removed admin token"],
    ["opened.caller?.grants !== null", "true"],
  ),
  byTest(
    "connection-outlives-authority",
    [PARTS, "a removed authority"],
    ["if («!endsUntrusted»)", "true"],
  ),
  byTest(
    "upload-outlives-key",
    [PARTS, "only while its key exists"],
    ["s3/api/call", "caller.key === null", "true"],
  ),
];
