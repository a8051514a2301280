/**
 * What the CSI driver says about itself: to the sidecars, and to the kubelet that registers it.
 */
import type { CsiHandlers } from "./messages.ts";

export const CSI_DRIVER_NAME = "volumes.cairn";
const [CONTROLLER_SERVICE, ONLINE_EXPANSION] = [1, 1];

/** No answer depends on the cluster, since a failed probe would restart a plugin that disks wait for. */
export const identityHandlers = (vendorVersion: string): CsiHandlers => ({
  GetPluginInfo: () => ({ name: CSI_DRIVER_NAME, vendorVersion }),
  GetPluginCapabilities: () => ({
    capabilities: [
      { service: { type: CONTROLLER_SERVICE } },
      { volumeExpansion: { type: ONLINE_EXPANSION } },
    ],
  }),
  Probe: () => ({}),
});

export const rpcCapabilities = (types: Readonly<Record<string, number>>): object => ({
  capabilities: Object.values(types).map((type) => ({ rpc: { type } })),
});

/** `endpoint` is the path of the node plugin's socket, as the kubelet sees it. */
export const registrationHandlers = (
  endpoint: string,
  logLine: (text: string) => void,
): CsiHandlers => ({
  GetInfo: () => ({
    type: "CSIPlugin",
    name: CSI_DRIVER_NAME,
    endpoint,
    supportedVersions: ["1.0.0"],
  }),
  NotifyRegistrationStatus({ pluginRegistered, error }) {
    logLine(
      pluginRegistered
        ? `the kubelet has registered ${CSI_DRIVER_NAME}`
        : `the kubelet has refused ${CSI_DRIVER_NAME}: ${error}`,
    );
    return {};
  },
});
