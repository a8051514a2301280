/**
 * `cairn csi transfer`: gives the volumes of a Kubernetes that is gone to another one.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { command } from "../cli/spec.ts";

const UID = /^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$/;
const UID_HINT = "`kubectl get namespace kube-system -o jsonpath='{.metadata.uid}'` prints it";

export const csiTransfer = command({
  name: "csi transfer",
  summary: "Give volumes to another Kubernetes, after a disaster or a move",
  details:
    "A claim's volume belongs to one Kubernetes, and no other can mount, change or delete it. A Kubernetes goes by the UID of its namespace kube-system, which `volume status` and a waiting pod's event show. Nothing changes while a machine of the former Kubernetes is connected to one of the volumes.",
  args: [{ name: "name", description: "the volume, unless --from is given", optional: true }],
  options: [
    {
      name: "to",
      type: "string",
      value: "UID",
      isRequired: true,
      description: "the Kubernetes that gets the volumes",
    },
    {
      name: "from",
      type: "string",
      value: "UID",
      description: "transfer every volume of this Kubernetes",
    },
  ],
  errors: ["USAGE", "BAD_OPTION", "NOT_FOUND", "UNAVAILABLE", "VOLUME_ASSIGNED", "VOLUME_CONFLICT"],
  examples: ["cairn csi transfer pvc-db --to 6f1c1e0a-52f3-4a5e-9d57-0c8f3b7a1d42"],
  async run(ctx) {
    const [{ name }, { from, to }] = [ctx.args, ctx.options];
    const choice =
      name === undefined ? from !== undefined && { from } : from === undefined && { name };
    if (choice === false)
      throw new EngineError("USAGE", "csi transfer: give either a volume or --from");
    if (!UID.test(to))
      throw new EngineError("BAD_OPTION", `--to ${JSON.stringify(to)} is no UID`, {
        hint: UID_HINT,
      });
    const { CsiClusterAccess } = await import("../../engine/client/csi/cluster-access.ts");
    const { transferVolumes } = await import("../../engine/csi/transfer.ts");
    const { cluster, timeoutMs } = ctx;
    const access = new CsiClusterAccess({ cluster, timeoutMs, tokenFile: undefined });
    const volumes = await transferVolumes(access, choice, to);
    await ctx.answer({ volumes, to }, volumes.map((each) => `${each} belongs to ${to}`).join("\n"));
  },
});
