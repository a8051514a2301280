/** Deliberate bugs in the record of requests, and in finding a client's address. */
import type { Edit, Mutant } from "../mutant.ts";

const bug = (name: string, file: string, title: string, ...edits: Edit[]): Mutant => ({
  name: `requests.${name}`,
  test: [`requests/record/${file}`, title],
  edits,
});

export const requestMutants: readonly Mutant[] = [
  bug("any-sender-is-proxy", "proxies", "whatever a client", [
    "if («!isAmong(proxies, sender)») return",
    "false",
  ]),
  bug("header-read-past-client", "proxies", "whatever a client", [
    "if («!isAmong(proxies, address)») break",
    "false",
  ]),
  bug("relay-needs-no-proof", "proxies", "a relay's word", [
    "«isValidToken(header, ...proofs)» ?",
    "true",
  ]),
  bug("key-sees-other-services", "lines", "a key needs", [
    'filter = «{ ...asked.filter, service: "s3" } as const»',
    "asked.filter",
  ]),
  bug("search-ignores-deny", "lines", "a search obeys", [
    "lines: «undeniedLines(call, lines)»",
    "lines",
  ]),
  bug("cursor-gives-names-away", "lines", "a search obeys", [
    "denialsOf(call).length > 0",
    "false",
  ]),
  bug("trace-ignores-deny", "lines", "a trace obeys", [
    "shown = «undeniedLines(call, lines)»",
    "lines",
  ]),
  bug("trace-outlives-right", "lines", "a trace ends", [
    "«refreshCaller(call);»\n      admin.require",
    "",
  ]),
  bug("trace-needs-no-right", "lines", "a key needs", [
    '«admin.require("admin:ServerTrace");»\n  const { requests }',
    "",
  ]),
  bug("body-shown-whole", "lines", "the admin port's writes", [
    "«SHOWN_TEXTS.includes(field)»",
    "true",
  ]),
  bug("unknown-outcome-is-refusal", "lines", "a change whose outcome", [
    '=== "unknown" ? «kind» : "refusal"',
    '"refusal"',
  ]),
  bug("refused-bulk-is-deletion", "lines", "a bulk delete of which", [
    '«operation !== "DeleteObjects"» ||',
    "true",
  ]),
  bug("proxies-not-restored", "lines", "a restore keeps", [
    "backup/settings",
    'if («owner === "cluster"»)',
    '$& && name !== "proxies"',
  ]),
  bug("crash-leaves-no-gap", "record", "a restart keeps", [
    "if («state?.isOpen ?? found.length > 0»)",
    "false",
  ]),
  bug("torn-line-continued", "record", "a restart keeps", ["utf8(«this.mayBeTorn» ?", "false"]),
  bug("both-forms-searched", "record", "a crash or a failure", [
    "«lastMs === null && compressed.has(number)»",
    "false",
  ]),
  bug("takes-last-space", "record", "lines wait for a full disk", [
    "!(«await this.files.hasRoom()»)",
    "true",
  ]),
];
