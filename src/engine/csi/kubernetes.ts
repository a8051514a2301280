/**
 * What the CSI driver asks the API server of its own Kubernetes, and what it concludes from the answers.
 */
import { isObject } from "../base/shape.ts";
import { CsiError } from "./errors.ts";
import { CSI_DRIVER_NAME } from "./identity.ts";
import { type MachineFate, OUT_OF_SERVICE, SITE_MARK, type Site } from "./ownership.ts";

/** The API server's answer to a request for an object. */
export type ObjectReply = { readonly status: number; readonly body: unknown };
export type ObjectKind = "namespaces" | "nodes" | "persistentvolumes" | "leases";
/** Requests an object, or stores `replacement` as that. The result is null if the driver runs outside Kubernetes. */
export type FetchObject = (
  kind: ObjectKind,
  name: string,
  replacement?: object,
) => Promise<ObjectReply | null>;
export type KubernetesApi = {
  readonly fetchObject: FetchObject;
  site(): Promise<Site>;
};

/** This namespace cannot be deleted, so its UID lasts as long as its Kubernetes. */
export const LASTING_NAMESPACE = "kube-system";
const OUTSIDE_KUBERNETES = "standalone";

type Fields = Readonly<Record<string, unknown>>;
const fieldsOf = (value: unknown): Fields => (isObject(value) ? value : {});
const fieldAt = (value: unknown, ...path: string[]): unknown =>
  path.reduce((found, key) => fieldsOf(found)[key], value);

/** Returns the object, or null if Kubernetes has none of this name. Throws UNAVAILABLE. */
function objectIn({ status, body }: ObjectReply, kind: ObjectKind, name: string): unknown {
  // A proxy's own 404 names no object.
  if (status === 404 && fieldAt(body, "details", "name") === name) return null;
  if (status === 200 && fieldAt(body, "metadata", "name") === name) return body;
  throw new CsiError(
    "UNAVAILABLE",
    `Kubernetes answers ${status} for ${kind}/${name}; the driver's service account needs the right to get ${kind}`,
  );
}

async function siteNameFrom(fetchObject: FetchObject): Promise<string> {
  const reply = await fetchObject("namespaces", LASTING_NAMESPACE);
  if (reply === null) return OUTSIDE_KUBERNETES;
  const uid = fieldAt(objectIn(reply, "namespaces", LASTING_NAMESPACE), "metadata", "uid");
  if (typeof uid === "string" && uid !== "") return uid;
  throw new CsiError("UNAVAILABLE", `Kubernetes tells no UID of ${LASTING_NAMESPACE}`);
}

/** The name of the site is asked for at its first use, so that disks resume while the API server is away. */
export function kubernetesApiOver(fetchObject: FetchObject, authority: string): KubernetesApi {
  let name: string | undefined;
  return {
    fetchObject,
    async site() {
      name ??= await siteNameFrom(fetchObject);
      return { name, authority };
    },
  };
}

/** Says what Kubernetes has decided about a machine. A Node that is merely not ready keeps its pods. */
export async function fateOfMachine(api: KubernetesApi, machine: string): Promise<MachineFate> {
  const reply = await api.fetchObject("nodes", machine);
  if (reply === null) return "kept";
  const node = objectIn(reply, "nodes", machine);
  if (node === null) return "deleted";
  const taints = fieldAt(node, "spec", "taints");
  const isTainted =
    Array.isArray(taints) && taints.some((each) => fieldAt(each, "key") === OUT_OF_SERVICE);
  return isTainted ? "out-of-service" : "kept";
}

export async function isMachineReady(api: KubernetesApi, machine: string): Promise<boolean> {
  const reply = await api.fetchObject("nodes", machine);
  const conditions = fieldAt(reply && objectIn(reply, "nodes", machine), "status", "conditions");
  const isReady = (each: unknown): boolean =>
    fieldAt(each, "type") === "Ready" && fieldAt(each, "status") === "True";
  return Array.isArray(conditions) && conditions.some(isReady);
}

/** The driver's Lease in the lasting namespace. Its mark is empty, and it has no version, before its first write. */
export type MarkLease = { readonly mark: string; readonly resourceVersion: unknown };

/** The result is null outside Kubernetes. */
export async function readMarkLease(api: KubernetesApi): Promise<MarkLease | null> {
  const reply = await api.fetchObject("leases", CSI_DRIVER_NAME);
  if (reply === null) return null;
  const lease = objectIn(reply, "leases", CSI_DRIVER_NAME);
  const mark = fieldAt(lease, "spec", "holderIdentity");
  return {
    mark: typeof mark === "string" && SITE_MARK.test(mark) ? mark : "",
    resourceVersion: fieldAt(lease, "metadata", "resourceVersion"),
  };
}

/** Throws UNAVAILABLE, also if another controller has written the Lease since it was read. */
export async function writeMarkLease(api: KubernetesApi, lease: MarkLease): Promise<void> {
  const reply = await api.fetchObject("leases", CSI_DRIVER_NAME, {
    apiVersion: "coordination.k8s.io/v1",
    kind: "Lease",
    metadata: { name: CSI_DRIVER_NAME, resourceVersion: lease.resourceVersion },
    spec: { holderIdentity: lease.mark },
  });
  if (reply?.status === 200 || reply?.status === 201) return;
  throw new CsiError(
    "UNAVAILABLE",
    `Kubernetes answers ${reply?.status} to a write of the Lease ${LASTING_NAMESPACE}/${CSI_DRIVER_NAME}`,
  );
}

/**
 * Whether a volume is bound to the very claim that it was made for. It has that claim's UID in its name,
 * and a copy of the claim in another Kubernetes has another UID.
 */
export async function isBoundToFirstClaim(api: KubernetesApi, volume: string): Promise<boolean> {
  const reply = await api.fetchObject("persistentvolumes", volume);
  const found = reply && objectIn(reply, "persistentvolumes", volume);
  const uid = fieldAt(found, "spec", "claimRef", "uid");
  return fieldAt(found, "status", "phase") === "Bound" && volume.endsWith(`-${uid}`);
}
