/** The requests that the tests of the CSI driver share. */
export const MIB = 1_024 * 1_024;
export const FILE_SYSTEM = { mount: {}, accessMode: { mode: 1 } };
export const RAW_BLOCKS = { block: {}, accessMode: { mode: 1 } };

export const claim = (name: string, mebibytes = 32, more: object = {}): object => ({
  name,
  range: { requiredBytes: mebibytes * MIB },
  capabilities: [FILE_SYSTEM],
  ...more,
});

/** A Node as the API server shows it. */
export const nodeObject = (status: string, sinceMs = 0, taints: string[] = []): object => ({
  kind: "Node",
  spec: { taints: taints.map((key) => ({ key, effect: "NoExecute" })) },
  status: {
    conditions: [
      { type: "DiskPressure", status: "False", lastTransitionTime: new Date(0).toISOString() },
      { type: "Ready", status, lastTransitionTime: new Date(sinceMs).toISOString() },
    ],
  },
});

export const TAINTED = nodeObject("Unknown", 0, ["node.kubernetes.io/out-of-service"]);
/** The API server's answers for an object that it has, and for one that it lacks. */
export const shown = (object: object) => (name: string) => ({
  status: 200,
  body: { ...object, metadata: { name } },
});
export const deleted = (name: string) => ({
  status: 404,
  body: { kind: "Status", details: { name } },
});

type Lease = { metadata: { name: string; resourceVersion?: string }; spec: object };

/** The driver's Lease in one API server, which refuses a write that is based on an older version. */
export class FakeLease {
  private stored: Lease | null = null;

  answer(name: string, replacement?: object): { status: number; body: unknown } {
    if (replacement === undefined)
      return this.stored === null ? deleted(name) : { status: 200, body: this.stored };
    const { metadata, spec } = replacement as Lease;
    const version = this.stored?.metadata.resourceVersion;
    if (metadata.resourceVersion !== version) return { status: 409, body: {} };
    this.stored = { metadata: { name, resourceVersion: `${Number(version ?? 0) + 1}` }, spec };
    return { status: version === undefined ? 201 : 200, body: this.stored };
  }

  /** The Lease as a snapshot of etcd has it. */
  copy(): FakeLease {
    return Object.assign(new FakeLease(), { stored: this.stored });
  }
}
