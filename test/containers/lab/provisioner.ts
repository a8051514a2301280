/**
 * The lab's provisioner of local disks. Each claim gets a directory on the machine of its first pod,
 * which goes when the claim does. The arguments are the API server's address, a certificate and its key.
 */
import { mkdirSync, readFileSync, rmSync } from "node:fs";

type Metadata = {
  readonly name: string;
  readonly namespace: string;
  readonly uid: string;
  readonly annotations?: Readonly<Record<string, string>>;
};
type Claim = {
  readonly metadata: Metadata;
  readonly spec: { readonly accessModes: string[]; readonly resources: { requests: object } };
};
type Volume = { readonly metadata: Metadata; readonly status: { readonly phase: string } };

const ROUND_MS = 500;
const MACHINE = "volume.kubernetes.io/selected-node";
const [server, certPath = "", keyPath = ""] = process.argv.slice(2);
const cert = readFileSync(certPath, "utf8");
const tls = { ca: cert, cert, key: readFileSync(keyPath, "utf8") };

async function call(method: string, path: string, body?: object): Promise<unknown> {
  const headers = { "content-type": "application/json" };
  const request = { method, headers, tls, body: body ? JSON.stringify(body) : null };
  const answer = await fetch(`${server}/api/v1/${path}`, request);
  if (!answer.ok) throw new Error(`${method} ${path}: ${await answer.text()}`);
  return answer.json();
}

const list = async <Item>(kind: string): Promise<Item[]> =>
  ((await call("GET", kind)) as { items: Item[] }).items;
const folderOf = (machine: string, name: string): string =>
  `/run/machines/${machine}/var/disks/${name}`;

async function provide({ metadata, spec }: Claim, name: string, machine: string): Promise<void> {
  // A new file system has this folder.
  mkdirSync(`${folderOf(machine, name)}/lost+found`, { recursive: true });
  const isThere = { key: "kubernetes.io/hostname", operator: "In", values: [machine] };
  await call("POST", "persistentvolumes", {
    metadata: { name, annotations: { [MACHINE]: machine } },
    spec: {
      capacity: spec.resources.requests,
      accessModes: spec.accessModes,
      storageClassName: "local",
      claimRef: { namespace: metadata.namespace, name: metadata.name, uid: metadata.uid },
      local: { path: `/var/disks/${name}` },
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [isThere] }] } },
    },
  });
}

async function runRound(): Promise<void> {
  const volumes = await list<Volume>("persistentvolumes");
  for (const claim of await list<Claim>("persistentvolumeclaims")) {
    const [name, machine] = [`pvc-${claim.metadata.uid}`, claim.metadata.annotations?.[MACHINE]];
    if (machine !== undefined && !volumes.some(({ metadata }) => metadata.name === name))
      await provide(claim, name, machine);
  }
  for (const { metadata, status } of volumes) {
    const machine = metadata.annotations?.[MACHINE];
    if (status.phase !== "Released" || machine === undefined) continue;
    rmSync(folderOf(machine, metadata.name), { recursive: true, force: true });
    await call("DELETE", `persistentvolumes/${metadata.name}`);
  }
}

for (; ; await Bun.sleep(ROUND_MS))
  await runRound().catch((error: unknown) => process.stderr.write(`${error}\n`));
