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
    edits: [["csi/provision", "found.origin !== null", "true"]],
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
    name: "csi.live-machine-displaced",
    test: ["csi/node", "a live machine is not displaced"],
    edits: [["csi/staging", "assignment.machine !== machine", "false"]],
  },
  {
    name: "csi.displaced-at-once",
    test: ["csi/node", "a live machine is not displaced"],
    edits: [["csi/liveness", ">= «NOT_READY_MS»", "0"]],
  },
  {
    name: "csi.any-404-displaces",
    test: ["csi/node", "a live machine is not displaced"],
    edits: [["csi/liveness", 'fieldsOf(fields["details"])["name"] === machine', "true"]],
  },
  {
    name: "csi.deletes-volume-in-use",
    test: ["csi/controller", "a volume is not deleted while"],
    edits: [["csi/controller", "assignment != null", "false"]],
  },
  {
    name: "csi.deletes-snapshots-too",
    test: ["csi/controller", "a volume is not deleted while"],
    edits: [["csi/controller", "kept.length > 0", "false"]],
  },
  {
    name: "csi.adopts-any-volume",
    test: ["csi/controller", "a different request for an existing name"],
    edits: [["csi/provision", "found.claimOrigin !== draft.claimOrigin", "false"]],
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
    name: "csi.sweeps-other-kubernetes",
    test: ["csi/node", "after a reboot"],
    edits: [["csi/staging", "machine === this.deps.machine && «isOfSite»", "true"]],
  },
];
