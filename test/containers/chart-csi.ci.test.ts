/** The CSI driver in the Helm chart, as `helm` renders it without a cluster. */
import { expect } from "bun:test";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { $, YAML } from "bun";
import { CHART } from "../../scripts/containers/write-manifest.ts";
import { parseCommandLine } from "../../src/cmd/cli/parse.ts";
import { registry } from "../../src/cmd/registry.ts";
import { CSI_DRIVER_NAME } from "../../src/engine/csi/identity.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { helmTest, ofKind, parse, type Resource, render } from "./rendered-chart.ts";

const ON = "csi.enabled=true,csi.sidecars.registry=registry.test/sidecars/";
const EXTERNAL = `${ON},csi.external.addresses={https://a:7102,https://b:7102},csi.external.secretName=far`;
const DRIVER = ["controller", "node"];

const podOf = (all: Resource[], part: string): Resource =>
  all.find(({ metadata, spec }) => metadata.name === `cairn-csi-${part}` && spec)!["spec"].template;
const variablesOf = (all: Resource[], part: string): Record<string, string> =>
  Object.fromEntries(
    podOf(all, part)["spec"].containers[0].env.map(({ name, value }: Resource) => [name, value]),
  );

/** Every key of a Secret that a pod gets, as `SECRET/KEY`. */
function secretsOf(all: Resource[], part: string): string[] {
  const { volumes, containers } = podOf(all, part)["spec"];
  const others = volumes.filter(({ projected }: Resource) => projected === undefined);
  expect(JSON.stringify([others, containers])).not.toMatch(/"secret(Ref|KeyRef)?":/);
  return volumes
    .flatMap(({ projected }: Resource) => projected?.sources ?? [])
    .flatMap(({ secret }: Resource) =>
      secret.items.map(({ key }: Resource) => `${secret.name}/${key}`),
    );
}

helmTest("the driver is off by default, and changes no pod of the nodes (helm)", async () => {
  const [on, off] = [await render(ON), await render("nodes=3")];
  expect(JSON.stringify(off)).not.toContain("csi");
  expect(ofKind(on, "StatefulSet")).toEqual(ofKind(off, "StatefulSet"));
  for (const part of [...DRIVER, "access"])
    expect(podOf(on, part)["metadata"].labels).not.toMatchObject(
      ofKind(on, "Service")["spec"].selector,
    );
  for (const values of [ON, EXTERNAL])
    expect(await $`helm lint --strict ${CHART} --set ${values}`.text()).toContain(
      " 0 chart(s) failed",
    );
});

helmTest("the pods run commands that exist, and the sidecars' images (helm)", async () => {
  const all = await render(`${ON},csi.node.kubeletDir=/data/kubelet,csi.sidecars.resizer=own:1`);
  for (const part of DRIVER)
    expect(parseCommandLine(podOf(all, part)["spec"].containers[0].args, registry)).toMatchObject({
      kind: "run",
      spec: { name: `csi ${part}` },
    });
  expect(JSON.stringify(podOf(all, "node"))).not.toContain("/var/lib/kubelet");
  expect(podOf(all, "controller")["spec"].containers.map(({ image }: Resource) => image)).toEqual([
    "cairn",
    expect.stringMatching(/^registry.test\/sidecars\/csi-provisioner:v/),
    "registry.test/sidecars/own:1",
    expect.stringMatching(/^registry.test\/sidecars\/csi-snapshotter:v/),
  ]);
});

helmTest("the snapshotter seeks no group snapshots, which it may not read (helm)", async () => {
  const all = await render(ON);
  expect(JSON.stringify(all)).not.toContain("groupsnapshot.storage.k8s.io");
  expect(podOf(all, "controller")["spec"].containers.at(-1).args).toContain(
    "--feature-gates=CSIVolumeGroupSnapshot=false",
  );
});

helmTest(
  "a new node plugin starts before the old one ends, and no probe can kill it (helm)",
  async () => {
    const { spec } = ofKind(await render(ON), "DaemonSet");
    expect(spec.updateStrategy.rollingUpdate).toEqual({ maxSurge: 1, maxUnavailable: 0 });
    expect(spec.minReadySeconds).toBeGreaterThan(2);
    expect(JSON.stringify(spec)).not.toMatch(/Probe|"limits"|"ports"/);
  },
);

helmTest(
  "the node plugin has a twin, which takes over if its container cannot end (helm)",
  async () => {
    const [first, ...others] = podOf(await render(ON), "node")["spec"].containers;
    expect(others).toEqual([{ ...first, name: "twin" }]);
  },
);

helmTest(
  "the classes take their values, and the one for snapshots needs its CRD (helm)",
  async () => {
    const values = `${ON},storage.className=local,csi.storageClass.isDefault=true,csi.storageClass.parameters.mirrors=2,csi.storageClass.parameters.snapshotSchedule=6h:28`;
    const all = await render(values, "cairn", "--api-versions", "snapshot.storage.k8s.io/v1");
    expect(ofKind(all, "CSIDriver")["metadata"].name).toBe(CSI_DRIVER_NAME);
    expect(ofKind(all, "VolumeSnapshotClass")["driver"]).toBe(CSI_DRIVER_NAME);
    expect(ofKind(all, "StorageClass")).toMatchObject({
      metadata: { annotations: { "storageclass.kubernetes.io/is-default-class": "true" } },
      provisioner: CSI_DRIVER_NAME,
      parameters: { mirrors: "2", snapshotSchedule: "6h:28" },
    });
    expect(ofKind(await render(ON), "VolumeSnapshotClass")).toBeUndefined();
  },
);

const OWN_TLS = "tls.secretName=tls,tls.clientCaPorts={admin},csi.clientTlsSecretName=client";
for (const [values, secrets] of [
  [ON, ["cairn-csi/ca-cert.pem", "cairn-csi/token"]],
  [`${ON},tls.auto=false`, ["cairn-csi/token"]],
  [`${ON},tls.secretName=tls,tls.caKey=`, ["cairn-csi/token"]],
  [`${ON},${OWN_TLS}`, ["tls/ca.crt", "cairn-csi/token", "client/tls.crt", "client/tls.key"]],
  [EXTERNAL, ["far/ca-cert.pem", "far/token"]],
  [`${EXTERNAL},csi.external.caKey=`, ["far/token"]],
  [EXTERNAL.replaceAll("https:", "http:"), ["far/token"]],
] as const)
  helmTest(`the driver gets only ${secrets.join(", ")} with ${values} (helm)`, async () => {
    const all = await render(values);
    for (const part of DRIVER) {
      expect(secretsOf(all, part)).toEqual([...secrets]);
      expect("CAIRN_CA" in variablesOf(all, part)).toBe(secrets[0].includes("/ca"));
    }
  });

helmTest(
  "only the pod that makes the token has the admin token, and a right to one Secret (helm)",
  async () => {
    const all = await render(ON);
    expect(secretsOf(all, "access")).toEqual(["cairn-generated/secret"]);
    expect(secretsOf(await render(`${ON},tokens.admin=true,tls.secretName=tls`), "access")).toEqual(
      ["tls/ca.crt", "cairn-generated/admin-token"],
    );
    const rights = all.flatMap(({ metadata, rules = [] }) =>
      rules.map((rule: Resource) => ({ role: metadata.name, ...rule })),
    );
    expect(rights.filter((right) => /secrets|\*/.test(JSON.stringify(right)))).toMatchObject([
      { role: "cairn-csi-access", resourceNames: ["cairn-csi"], verbs: ["get", "patch"] },
    ]);
    expect(rights.filter(({ role }) => role === "cairn-csi-node")).toMatchObject([
      { resources: ["nodes"], verbs: ["get"] },
      { resources: ["namespaces"], resourceNames: ["kube-system"], verbs: ["get"] },
      { resources: ["leases"], resourceNames: ["volumes.cairn"], verbs: ["get"] },
    ]);
  },
);

helmTest("for a cluster elsewhere, the release has only the driver (helm)", async () => {
  const all = await render(EXTERNAL);
  const names = new Set(
    all.map(({ metadata }) => metadata.labels?.["app.kubernetes.io/component"]),
  );
  expect(names).toEqual(new Set([...DRIVER, "driver"]));
  for (const part of DRIVER)
    expect(variablesOf(all, part)["CAIRN_CLUSTER"]).toBe("https://a:7102,https://b:7102");
});

helmTest(
  "the NetworkPolicy admits the driver and the machines to the admin port (helm)",
  async () => {
    const all = await render(
      `${ON},networkPolicy.enabled=true,networkPolicy.machines={10.0.0.0/24}`,
    );
    expect(ofKind(all, "NetworkPolicy")["spec"].ingress.at(-1)).toEqual({
      from: [
        { podSelector: { matchLabels: podOf(all, "access")["metadata"].labels } },
        { podSelector: { matchLabels: podOf(all, "controller")["metadata"].labels } },
        { ipBlock: { cidr: "10.0.0.0/24" } },
      ],
      ports: [{ port: 7102 }],
    });
  },
);

helmTest(
  "the values of a chart without the driver, as `--reuse-values` has them, give the same objects (helm)",
  async () => {
    await using folder = await emptyFolder();
    cpSync(CHART, folder.path, { recursive: true });
    const { csi: _, ...values } = YAML.parse(
      readFileSync(join(CHART, "values.yaml"), "utf8"),
    ) as Resource;
    delete values["networkPolicy"].machines;
    writeFileSync(join(folder.path, "values.yaml"), JSON.stringify(values));
    for (const given of [
      "secretName=own,networkPolicy.enabled=true",
      `${ON},secretName=own`,
      EXTERNAL,
    ]) {
      const reused =
        await $`helm template cairn ${folder.path} -n shop --no-hooks --set ${given}`.text();
      expect(parse(reused)).toEqual(await render(given, "cairn", "--no-hooks"));
    }
  },
);

for (const [values, cause] of [
  ["csi.enabled=true", "needs csi.sidecars.registry"],
  [`${ON},storage.className=cairn`, "claim data would be of the class cairn"],
  [`${ON},csi.storageClass.isDefault=true`, "claim data would be of the class cairn"],
  [
    `${ON},dataDisks[0].name=disk1,dataDisks[0].size=1Ti,dataDisks[0].className=cairn`,
    "claim disk1",
  ],
  [`${ON},csi.storageClass.parameters.snapshotSchedule=daily`, "snapshotSchedule"],
  [`${ON},csi.storageClass.parameters.replicas=2`, "replicas"],
  [`${ON},networkPolicy.enabled=true`, "needs networkPolicy.machines"],
  [`${ON},tls.secretName=tls,tls.clientCaPorts={admin}`, "needs csi.clientTlsSecretName"],
  [`${ON},csi.external.secretName=far`, "need each other"],
  [`${EXTERNAL},csi.external.secretName=`, "need each other"],
  [`${EXTERNAL},csi.enabled=false`, "needs csi.enabled"],
  [`${EXTERNAL},monitoring.rules=true`, "cannot have monitoring"],
  [`${ON},csi.external.secretName=far,csi.external.addresses={a:7102}`, "addresses"],
] as const)
  helmTest(`${values} is refused (helm)`, async () => {
    expect(await render(values).catch(({ stderr }) => String(stderr))).toContain(cause);
  });
