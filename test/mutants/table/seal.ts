/** Bugs that would leave a secret on a sealed node's disk, or lock a node out of its own secrets. */
import type { Edit, Mutant } from "../mutant.ts";

const byTest = (name: string, title: string, edit: Edit): Mutant => ({
  name: `seal.${name}`,
  test: ["node/seal", title],
  edits: [edit],
});

const lasting = (name: string, title: string, edit: Edit): Mutant => ({
  ...byTest(name, title, edit),
  test: ["node/tls/lasting", title],
});

export const sealMutants: readonly Mutant[] = [
  lasting("known-disk-needs-no-protection", "a disk that is known already", [
    "mustBeProtected(id, applicant.protection, admitter.protections());",
    "",
  ]),
  lasting("stale-member-admits", "a disk that is known already", [
    "mustBeProtected(id, protection, admitter.protections());",
    "",
  ]),
  lasting("prepared-needs-no-protection", "a copy of a prepared directory", [
    "deps.protection, «required.protections»",
    "[]",
  ]),
  lasting("restored-needs-no-protection", "a first start gives up", ["...«awaited»,", "[]"]),
  lasting("only-own-protections-count", "every member's protections", [
    "...this.own.protections, ...«recorded»",
    "[]",
  ]),
  byTest("any-key-is-new", "a missing or wrong key", [
    "!keys.some(({ id }) => id === record.keyId)",
    "false",
  ]),
  byTest("key-beside-secrets", "a key that would not last", [
    "liesWithin(dir, source.name)",
    "false",
  ]),
  byTest("key-is-a-token", "a key that would not last", [
    "tokenFiles.includes(source.name)",
    "false",
  ]),
  byTest("key-changes-each-time", "a key that would not last", [
    "sealKeysIn(source, output)[0].id !== key.id",
    "false",
  ]),
  byTest("record-comes-first", "a change of key that fails", [
    "if («found === null» && wanted !== null) await writeSealRecord",
    "true",
  ]),
  byTest("leaves-a-file-behind", "the present key stays", [
    "key === null || «holding.length === 0»",
    "true",
  ]),
  byTest("skips-a-needed-file", "a damaged secret", ["needed.includes(path)", "false"]),
  byTest("leaves-temporary-files", "no file has a secret", [
    "...«left».map((path) => ({ path, text: null }))",
    "[]",
  ]),
  byTest("leaves-former-blocks", "the former blocks", [
    "await former.write(new Uint8Array(stat.size), 0, stat.size, 0);",
    "",
  ]),
  byTest("erases-a-linked-file", "the former blocks", [
    "former === null || «stat?.nlink !== 0»",
    "false",
  ]),
  byTest("new-seed-in-clear", "what a sealed node writes", ["sealKeyOfDir(dirname(path))", "null"]),
  byTest("new-token-in-clear", "what a sealed node writes", [
    "storedConfigText(node.dir, text)",
    "text",
  ]),
];
