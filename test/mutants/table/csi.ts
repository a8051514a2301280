/** Bugs of the CSI driver that would destroy data, strand a volume, or take it from a live machine. */
import type { Mutant } from "../mutant.ts";

export const csiMutants: readonly Mutant[] = [
  {
    name: "csi.formats-after-failed-read",
    test: ["csi/node", "a failed read never leads to mkfs"],
    edits: [
      [
        "csi/staging",
        "mounts.mount(device, path, use.mountFlags)",
        "$&.catch(() => mounts.format(device).then(() => $&))",
      ],
    ],
  },
  {
    name: "csi.formats-any-volume",
    test: ["csi/node", "a failed read never leads to mkfs"],
    edits: [["csi/staging", "mayFormat(answer, attachment)", "true"]],
  },
  {
    name: "csi.blocks-stay-new",
    test: ["csi/node", "raw blocks are not formatted"],
    edits: [["csi/staging", "mayFormat(answer, attachment)", "!use.isBlock && $&"]],
  },
  {
    name: "csi.outage-is-not-found",
    test: ["csi/controller", "an outage is never NOT_FOUND"],
    edits: [["csi/errors", 'CSI_CODES[error.code] ?? «"UNAVAILABLE"»', '"NOT_FOUND"']],
  },
  {
    name: "csi.refused-copy-stays",
    test: ["csi/controller", "without room is RESOURCE_EXHAUSTED"],
    edits: [["csi/provision", "if («mayHaveLeftovers»)", "false"]],
  },
  {
    name: "csi.finished-copy-deleted",
    test: ["csi/controller", "stays when a repeated call is refused"],
    edits: [["csi/provision", "found?.origin != null", "found !== null"]],
  },
  {
    name: "csi.outage-is-gone",
    test: ["csi/controller", "an outage is never NOT_FOUND"],
    edits: [["csi/errors", "codes.some((code) => hasErrorCode(error, code))", "true"]],
  },
  {
    name: "csi.binds-bare-folder",
    test: ["csi/node", "never binds an empty staging folder"],
    edits: [["csi/node", "const device = «await this.staging.stage(volumeId, staged, use)»", '""']],
  },
  {
    name: "csi.binds-other-device",
    test: ["csi/node", "never binds an empty staging folder"],
    edits: [["csi/staging", "mounted?.device !== device", "false"]],
  },
  {
    name: "csi.reader-loses-nosuid",
    test: ["csi/node", "gets the volume's mount options too"],
    edits: [["csi/node", "flags: «use.mountFlags»", "[]"]],
  },
  {
    name: "csi.deletes-snapshots-too",
    test: ["csi/controller", "a volume is not deleted while"],
    edits: [["csi/controller", "kept.length > 0", "false"]],
  },
  {
    name: "csi.device-ends-under-pod",
    test: ["csi/node", "never gives a pod its old mount"],
    edits: [["csi/staging", "user !== undefined", "false"]],
  },
  {
    name: "csi.copied-mount-strands-volume",
    test: ["csi/node", "has copied its mounts"],
    edits: [["csi/staging", "if («!isBlock») await mounts.removeTarget", "false"]],
  },
  {
    name: "csi.lost-device-restarted",
    test: ["csi/node", "unless it has lost writes"],
    edits: [["csi/supervisor", '«this.isLost» || this.goal === "leave"', "false"]],
  },
  {
    name: "csi.second-signal",
    test: ["csi/node", "signals once"],
    edits: [["csi/supervisor", "!this.isSignalled", "true"]],
  },
  {
    name: "csi.live-machine-displaced",
    test: ["csi/node", "a live machine is not displaced"],
    edits: [["csi/ownership", 'fate === "kept"', "false"]],
  },
  {
    name: "csi.any-404-displaces",
    test: ["csi/node", "a live machine is not displaced"],
    edits: [["csi/kubernetes", 'fieldAt(body, "details", "name") === name', "true"]],
  },
  {
    name: "csi.connected-machine-displaced",
    test: ["csi/node", "a machine without a Node"],
    edits: [
      ["csi/ownership", "clients.some(({ id }) => identityDigestOf(id) === digest)", "false"],
    ],
  },
  {
    name: "csi.suspended-has-no-writer",
    test: ["csi/node", "a machine without a Node"],
    edits: [["csi/ownership", 'return «state === "suspended"» ||', "false"]],
  },
  {
    name: "csi.binds-failed-device",
    test: ["csi/node", "a new pod never gets a device"],
    edits: [["csi/staging", "await this.supervisor.isWorking(record)", "true"]],
  },
  {
    name: "csi.binds-aborted-file-system",
    test: ["csi/node", "a new pod never gets a file system"],
    edits: [["csi/staging", "await mounts.isWorking(path)", "true"]],
  },
  {
    name: "csi.e2fsck-replays-journal",
    test: ["csi/mounts", "never sees a journal"],
    edits: [["client/csi/mounts", "await replayJournal(device, path);", ""]],
  },
  {
    name: "csi.deletes-volume-in-use",
    test: ["csi/controller", "a volume is not deleted while"],
    edits: [["csi/controller", "machine !== null", "false"]],
  },
  {
    name: "csi.adopts-any-volume",
    test: ["csi/controller", "a different request for an existing name"],
    edits: [["csi/provision", "!isMadeBy(found, digest, site)", "false"]],
  },
  {
    name: "csi.sweeps-other-kubernetes",
    test: ["csi/node", "after a reboot"],
    edits: [["csi/staging", "!isAssignedBy(found, await kubernetes.site())", "false"]],
  },
  {
    name: "csi.deletes-any-volume",
    test: ["csi/ownership", "a released volume"],
    edits: [["csi/controller", "checkMayDelete(found, site);", ""]],
  },
  {
    name: "csi.deletes-foreign-snapshot",
    test: ["csi/ownership", "a second Kubernetes can only"],
    edits: [["csi/controller", "checkMayDeleteSnapshot(found, await kubernetes.site());", ""]],
  },
  {
    name: "csi.pending-deletion-succeeds",
    test: ["csi/ownership", "a deletion that a drill"],
    edits: [["csi/ownership", "return «origin.isUnused»", "false"]],
  },
  {
    name: "csi.deletes-restored-volume",
    test: ["csi/ownership", "has just been restored"],
    edits: [["csi/ownership", "«site === null» ? claimOrigin", "true"]],
  },
  {
    name: "csi.keeps-transferred-volume",
    test: ["csi/ownership", "just before its assignment"],
    edits: [["csi/staging", "checkNotForeign(answer, site);", ""]],
  },
  {
    name: "csi.transfers-used-volume",
    test: ["csi/ownership", "a transfer changes nothing"],
    edits: [["csi/transfer", "!mayHaveWriter(volume)", "true"]],
  },
  {
    name: "csi.copy-of-claim-marks",
    test: ["csi/ownership", "the controller marks"],
    edits: [["csi/unmarked", "!(await isBoundToFirstClaim(kubernetes, name))", "false"]],
  },
  {
    name: "csi.copy-passes",
    test: ["csi/copies", "a copy of a live Kubernetes"],
    edits: [["csi/site-mark", "«!siteMark» ||", "true"]],
  },
  {
    name: "csi.live-original-is-silent",
    test: ["csi/copies", "a copy of a live Kubernetes"],
    edits: [["csi/site-mark", "«silence.mark === stored» ?", "true"]],
  },
  {
    name: "csi.outage-is-silence",
    test: ["csi/copies", "an outage is no silence"],
    edits: [["csi/site-mark", "«await store(stored)»;", "null"]],
  },
  {
    name: "csi.connected-original-is-dead",
    test: ["csi/copies", "a connected machine"],
    edits: [
      ["csi/site-mark", '«await isMachineReady(kubernetes, assignment?.machine ?? "")»', "true"],
    ],
  },
  {
    name: "csi.drill-deletes-after-succession",
    test: ["csi/copies", "succeeds a dead"],
    edits: [["csi/site-mark", "«!mayHaveWriter(each)»", "false"]],
  },
];
