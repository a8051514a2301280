/** Deliberate bugs in revisions, leases and watches. */
import type { Mutant } from "../mutant.ts";

const SERVICE = "etcd/service.test.ts";

export const kvMutants: readonly Mutant[] = [
  {
    name: "kv.upgrade-without-readers",
    test: [SERVICE, "the store stays in format 1"],
    edits: [["kv/service", "=> «!readers.includes(id)»", "false"]],
  },
  {
    name: "kv.key-written-twice",
    test: [SERVICE, "writes each key once"],
    edits: [["kv/draft", "if («this.draft.written.has(name)»)", "false"]],
  },
  {
    name: "kv.large-request-shares-batch",
    test: [SERVICE, "never exceeds what the store takes"],
    edits: [["kv/draft", "if («!draft.isEmpty» &&", "false"]],
  },
  {
    name: "kv.renewal-forgotten",
    test: [SERVICE, "expires with its keys"],
    edits: [["kv/leases", "if («lease !== null») restart(draft, id, lease);", "false"]],
  },
  {
    name: "kv.lease-of-another-token",
    test: [SERVICE, "of one token is closed"],
    edits: [["kv/leases", "&& «caller !== lease.owner»", "false"]],
  },
  {
    name: "kv.progress-overtakes",
    test: [SERVICE, "progress never overtakes"],
    edits: [["kv/watches", "reached = «Math.min(reached, next - 1)»", "revision"]],
  },
];
