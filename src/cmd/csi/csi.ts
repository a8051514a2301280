/**
 * `cairn csi controller` and `cairn csi node`: the two halves of the driver that gives Kubernetes
 * volumes (docs/reference/csi.md).
 */
import { type CommandSpec, command } from "../cli/spec.ts";
import { controllerOptions, nodeOptions } from "./options.ts";
import { csiTransfer } from "./transfer.ts";

const csiController = command({
  name: "csi controller",
  finishesUnread: true,
  summary: "Create, grow, snapshot and delete volumes for Kubernetes",
  details:
    "It answers the provisioner, the resizer and the snapshotter on a Unix socket, until SIGINT or SIGTERM. It keeps no state, and starts even while the cluster is away. The driver is experimental.",
  args: [],
  options: controllerOptions,
  errors: ["BAD_OPTION", "NOT_FOUND"],
  examples: ["cairn csi controller --socket controller.sock"],
  run: async (ctx) => (await import("./serve.ts")).serveController(ctx),
});

const csiNode = command({
  name: "csi node",
  finishesUnread: true,
  summary: "Attach and mount volumes for the pods of this machine",
  details:
    "It answers the kubelet on a Unix socket, and runs one `volume attach` for each volume. It needs root, Linux 5.14 with the nbd module, and e2fsprogs. Disks pause while no plugin runs, and the next one resumes them. A second plugin waits until the first has ended. The driver is experimental.",
  args: [],
  options: nodeOptions,
  errors: ["BAD_OPTION", "BAD_CONFIG", "NOT_FOUND", "NOT_ALLOWED", "VOLUME_DEVICE"],
  examples: ["cairn csi node --socket node.sock --machine worker-1"],
  run: async (ctx) => (await import("./serve.ts")).serveNode(ctx),
});

export const csiCommands: readonly CommandSpec[] = [csiController, csiNode, csiTransfer];
