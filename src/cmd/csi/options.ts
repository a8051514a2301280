/**
 * The options of the `cairn csi` commands.
 */

export const controllerOptions = [
  {
    name: "socket",
    type: "string",
    value: "PATH",
    isRequired: true,
    description: "serve the CSI calls on this Unix socket",
  },
  {
    name: "token-file",
    type: "string",
    value: "FILE",
    description: "read the cluster's token from this file, and again when it changes",
  },
  {
    name: "service-account",
    type: "string",
    value: "DIR",
    default: "/var/run/secrets/kubernetes.io/serviceaccount",
    description: "the token and the authority with which to ask Kubernetes' API server",
  },
] as const;

export const nodeOptions = [
  ...controllerOptions,
  {
    name: "machine",
    type: "string",
    value: "NAME",
    isRequired: true,
    description: "the name of this machine's Node in Kubernetes",
  },
  {
    name: "register",
    type: "string",
    value: "DIR",
    description: "register with the kubelet, whose plugins_registry folder this is",
  },
  {
    name: "state-dir",
    type: "string",
    value: "DIR",
    default: "/run/cairn-volumes/csi",
    description: "keep the records here, where they must outlive the pod but not a reboot",
  },
  {
    name: "stand-in",
    type: "flag",
    description: "for tests without the nbd module: use loop devices, which end with the plugin",
  },
] as const;
