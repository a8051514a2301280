/** Bugs in the cluster's own TLS authority, and in its proof by a token. */
import type { Edit, Mutant } from "../mutant.ts";

const byTest = (name: string, test: [string, string], edit: Edit): Mutant => ({
  name: `authority.${name}`,
  test,
  edits: [edit],
});
const [RULES, PROOF] = ["node/tls/authority", "node/tls/proof"];

export const authorityMutants: readonly Mutant[] = [
  byTest("proof-unchecked", [PROOF, "without the token"], ["return «isProven» ?", "true"]),
  byTest(
    "proof-lacks-authority",
    [PROOF, "beside the real proofs"],
    ["[nonce, certificate]", "[nonce]"],
  ),
  byTest(
    "proof-lacks-nonce",
    [PROOF, "replays the proof"],
    ["[nonce, certificate]", "[certificate]"],
  ),
  byTest(
    "nonce-unchecked",
    [PROOF, "a nonce cannot carry"],
    ["!/^[0-9a-f]{32,64}$/.test(nonce)", "false"],
  ),
  byTest(
    "follows-stale-store",
    [RULES, "never goes back"],
    ["«yield* parts.catchUp();»\n  const seeds", ""],
  ),
  byTest(
    "changes-with-secret",
    [RULES, "a new secret keeps"],
    ["(«older.at(-1) ?? secret»), salt", "secret"],
  ),
  byTest(
    "second-rotation",
    [RULES, "a second rotation"],
    ["next !== null && previous !== null", "false"],
  ),
];
