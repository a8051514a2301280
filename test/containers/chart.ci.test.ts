/** The Helm chart as `helm` renders it without a cluster, and the manifest that is generated from it. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { $, YAML } from "bun";
import { version } from "../../package.json";
import { CHART, MANIFEST, plainManifest } from "../../scripts/containers/write-manifest.ts";
import { parseDuration } from "../../src/engine/base/units.ts";
import { parsePeers } from "../../src/engine/node/join/settings.ts";
import { releasedNode } from "../node/released-settings.ts";
import { settle } from "../node/started-with.ts";
import { helmTest, ofKind, parse, type Resource, render } from "./rendered-chart.ts";

const EVERYTHING = [
  "tokens.admin=true,console.enabled=true,nbd.enabled=true,zones.enabled=true",
  "website.enabled=true,tls.publicSecretNames={www}",
  "s3.kubernetesAudience=cairn,s3.secretName=key,s3.identitiesSecretName=users,s3.buckets={one,two:public},dataDisks[0].name=disk1,dataDisks[0].size=1Ti",
  "tls.secretName=tls,tls.clientCaPorts={admin,nbd},config.s3.gcGraceMs=604800000",
  "backup.enabled=true,backup.target=s3:backups/cairn,backup.secretName=backup,backup.drill=true,restore.enabled=true,restore.trial=true",
  "monitoring.podMonitor=true,monitoring.rules=true,monitoring.dashboard=true",
  "networkPolicy.enabled=true,outside.type=LoadBalancer,enabled=true,podLabels.team=data",
  "ingress.s3Hosts={s3.test},ingress.consoleHosts={console.test},ingress.tlsSecretName=outer",
].join();
const NOTHING = "tokens.read=false,tokens.log=false,tls.auto=false";

const podOf = (all: Resource[]): Resource => ofKind(all, "StatefulSet")["spec"].template;
const nodeOf = (all: Resource[]): Resource => podOf(all)["spec"].containers[0];
const variablesOf = (all: Resource[]): Record<string, string> =>
  Object.fromEntries(nodeOf(all)["env"].map(({ name, value }: Resource) => [name, value]));
const configOf = (all: Resource[]): object =>
  Bun.TOML.parse(podOf(all)["metadata"].annotations["cairn/config"]);

helmTest("the chart passes lint, and has the version of the package (helm)", async () => {
  for (const values of ["nodes=1", EVERYTHING])
    expect(await $`helm lint --strict ${CHART} --set ${values}`.text()).toContain(
      " 0 chart(s) failed",
    );
  expect(YAML.parse(readFileSync(join(CHART, "Chart.yaml"), "utf8"))).toMatchObject({
    version,
    appVersion: version,
  });
});

helmTest(
  "the manifest is current (helm; scripts/containers/write-manifest.ts writes it)",
  async () => {
    expect(readFileSync(MANIFEST, "utf8")).toBe(await plainManifest());
  },
);

test("the manifest keeps the released StatefulSet's immutable fields, nodes and Secret", () => {
  const all = parse(readFileSync(MANIFEST, "utf8"));
  const { metadata, spec } = ofKind(all, "StatefulSet");
  const { template, replicas: _, minReadySeconds: __, ...immutable } = spec;
  expect(metadata.name).toBe("cairn");
  expect(immutable).toEqual({
    serviceName: "cairn-nodes",
    podManagementPolicy: "Parallel",
    selector: { matchLabels: { "app.kubernetes.io/name": "cairn" } },
    volumeClaimTemplates: [
      {
        metadata: { name: "data" },
        spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "100Gi" } } },
      },
    ],
  });
  expect(variablesOf(all)).toMatchObject({
    CAIRN_PEERS:
      "cairn-0=cairn-0.cairn-nodes,cairn-1=cairn-1.cairn-nodes,cairn-2=cairn-2.cairn-nodes",
    CAIRN_SECRET_FILE: "/etc/cairn/secret",
  });
  expect(Object.keys(variablesOf(all))).toEqual([
    "CAIRN_NAME",
    "CAIRN_PEERS",
    "CAIRN_SECRET_FILE",
    "CAIRN_CONFIG",
    "NAMESPACE",
    "CAIRN_TLS_NAMES",
  ]);
  expect(template.spec.volumes[0].secret.secretName).toBe("cairn");
  expect(configOf(all)).toEqual({});
});

helmTest("a setting that is off is given as empty, so a rollback removes it (helm)", async () => {
  const [on, off] = [await render(EVERYTHING), await render(NOTHING)];
  expect(Object.values(variablesOf(on))).not.toContain("");
  expect(Object.keys(variablesOf(off))).toEqual(
    Object.keys(variablesOf(on)).filter((name) => !/_TOKEN_|_TLS_/.test(name)),
  );
  expect(Object.keys(variablesOf(off)).filter((name) => variablesOf(off)[name] !== "")).toEqual([
    "CAIRN_NAME",
    "CAIRN_PEERS",
    "CAIRN_PEERS_FILE",
    "CAIRN_NOTICE",
    "CAIRN_SECRET_FILE",
    "CAIRN_CONFIG",
  ]);
  expect(configOf(on)).toEqual({
    listen: { nbd: "0.0.0.0:7104", nbdAllowPlain: false, nbdAllowAnyone: "" },
    tls: { clientCaPorts: ["admin", "nbd"], auto: "", names: "", lifetimeMs: "" },
    s3: { gcGraceMs: 604_800_000 },
  });
  const removed = (...keys: string[]) => Object.fromEntries(keys.map((key) => [key, ""]));
  expect(configOf(off)).toEqual({
    listen: {
      nbd: "127.0.0.1:7104",
      nbdAllowPlain: false,
      nbdAllowAnyone: "",
      ...removed("joinToken", "joinTokenFile", "oldJoinToken"),
      ...removed("readToken", "readTokenFile", "oldReadToken"),
      ...removed("logToken", "logTokenFile", "oldLogToken"),
    },
    tls: {
      ...removed("cert", "key", "ca", "clientCert", "clientKey"),
      ...removed("auto", "names", "lifetimeMs"),
      ...removed("clientCa", "clientCaPorts", "clientCertAuth"),
    },
  });
});

helmTest("only nodes that trust Kubernetes get a service account's token (helm)", async () => {
  const [on, off] = [await render(EVERYTHING), await render("nodes=3")];
  expect(variablesOf(on)["CAIRN_S3_KUBERNETES_AUDIENCE"]).toBe("cairn");
  expect(podOf(on)["spec"].automountServiceAccountToken).toBe(true);
  expect(podOf(off)["spec"].automountServiceAccountToken).toBe(false);
  const others = JSON.stringify(on.filter(({ kind }) => kind !== "StatefulSet"));
  expect(others.split('"automountServiceAccountToken":false')).toHaveLength(
    others.split('"containers":').length,
  );
});

helmTest(
  "a rollback removes a node's tokens and TLS, although their files remain (helm)",
  async () => {
    const off = podOf(await render(NOTHING));
    for (const name of ["0.5.0-files", "0.4.0-values"]) {
      await using old = await releasedNode(name);
      await Bun.write(old.path("more"), off["metadata"].annotations["cairn/config"]);
      const variables = { CAIRN_CONFIG: old.path("more"), CAIRN_SECRET_FILE: old.path("secret") };
      expect((await settle(old.dir, variables)).node).toMatchObject({
        adminToken: "secret-of-the-fixture",
        joinToken: null,
        readToken: null,
        logToken: null,
        tls: null,
      });
    }
  },
);

helmTest(
  "with tls.auto, everything that calls a node speaks TLS, without a Secret (helm)",
  async () => {
    const all = await render(
      `${EVERYTHING.replace(/tls\.secretName=tls,tls\.clientCaPorts=\{.*?\}/, "tls.auto=true,nbd.allowAnyone=true")},tls.names={s3.test},service.name=minio`,
    );
    expect(variablesOf(all)).toMatchObject({
      CAIRN_TLS: "auto",
      CAIRN_TLS_NAMES: "minio,minio.shop,minio.shop.svc,minio.shop.svc.cluster.local,s3.test",
    });
    expect(configOf(all)).toMatchObject({ listen: { nbdAllowPlain: false, nbdAllowAnyone: true } });
    expect(nodeOf(all)).toMatchObject({
      livenessProbe: { httpGet: { scheme: "HTTPS" } },
      readinessProbe: { exec: { command: ["cairn", "node", "probe", "--readyz"] } },
    });
    expect(ofKind(all, "PodMonitor")["spec"].podMetricsEndpoints[0]).toMatchObject({
      scheme: "https",
      tlsConfig: { serverName: "minio", ca: { configMap: { name: "cairn-authority" } } },
    });
    expect(JSON.stringify(all)).not.toMatch(/cairn-tls|http:\/\/cairn-/);
  },
);

helmTest(
  "by default the nodes decide on TLS, and nothing that runs needs one scheme (helm)",
  async () => {
    const all = await render(
      EVERYTHING.replace(/tls\.secretName=tls,tls\.clientCaPorts=\{.*?\}/, "nbd.allowAnyone=true"),
    );
    expect(variablesOf(all)).not.toHaveProperty("CAIRN_TLS");
    expect(variablesOf(all)["CAIRN_TLS_NAMES"]).toContain("cairn.shop.svc");
    expect(configOf(all)).not.toHaveProperty("tls.auto");
    expect(configOf(all)).not.toHaveProperty("listen.nbdAllowPlain");
    expect(JSON.stringify(all)).not.toMatch(/httpGet|https?:\/\/cairn-/);
  },
);

helmTest("the number of nodes replaces no pod, and their domain does (helm)", async () => {
  const pod = podOf(await render(EVERYTHING));
  expect(podOf(await render(`${EVERYTHING},nodes=5`))).toEqual(pod);
  expect(podOf(await render(`${EVERYTHING},clusterDomain=other.test`))).not.toEqual(pod);
});

test("a pod may wait for its drain before it stops, unless a probe ends it", () => {
  const all = parse(readFileSync(MANIFEST, "utf8"));
  const { lifecycle, livenessProbe, startupProbe } = nodeOf(all);
  const [, timeout = ""] = /--stopping --timeout (\S+)$/.exec(lifecycle.preStop.exec.command[2])!;
  const graceMs = podOf(all)["spec"].terminationGracePeriodSeconds * 1_000;
  expect(graceMs - parseDuration(timeout)!).toBeGreaterThan(60_000);
  for (const probe of [livenessProbe, startupProbe])
    expect(probe.terminationGracePeriodSeconds).toBe(35);
});

helmTest("only the chosen ports get an address outside Kubernetes (helm)", async () => {
  const all = await render(`${EVERYTHING},extraEnv.CAIRN_LOG_FORMAT=json`);
  const outside = all.filter(({ kind, spec }) => kind === "Service" && spec.type !== undefined);
  expect(outside.map(({ spec }) => spec.ports)).toEqual([[{ name: "s3", port: 7105 }]]);
  expect([variablesOf(all)["CAIRN_LOG_FORMAT"], podOf(all)["metadata"].labels.team]).toEqual([
    "json",
    "data",
  ]);
  await expect(render("outside.type=NodePort,outside.ports={nbd}")).rejects.toThrow();
});

helmTest("any release name gives valid node names of its own (helm)", async () => {
  const long = "a-release-with-the-longest-name-that-helm-accepts-no";
  const names = new Set<string>();
  for (const release of [`${long}1`, `${long}2`, "1.5", "1-5"]) {
    const all = await render("nodes=26", release);
    const { name } = ofKind(all, "StatefulSet")["metadata"];
    expect(name).toMatch(/^[a-z][a-z0-9-]*$/);
    expect(parsePeers(ofKind(all, "ConfigMap")["data"].peers)[0]).toMatchObject({
      name: `${name}-0`,
      peer: { host: `${name}-0.${name}-nodes.shop.svc.cluster.local` },
    });
    names.add(name);
  }
  expect(names.size).toBe(4);
});

helmTest(
  "only a suspended job may begin a repository, and no selector has its pods (helm)",
  async () => {
    const all = await render(EVERYTHING);
    const jobs = all.filter(({ kind }) => kind === "CronJob").map(({ spec }) => spec);
    const pods = jobs.map(({ jobTemplate }) => jobTemplate.spec.template);
    expect(jobs.map(({ suspend }) => suspend)).toEqual([false, true]);
    expect(pods.map(({ spec }) => spec.initContainers[0].args.includes("--init"))).toEqual([
      false,
      true,
    ]);
    for (const { metadata } of pods)
      expect(metadata.labels).not.toMatchObject(ofKind(all, "Service")["spec"].selector);
  },
);

helmTest("the rules are those of the manual, and the dashboard stays whole (helm)", async () => {
  const all = await render(EVERYTHING);
  expect(ofKind(all, "PrometheusRule")["spec"]).toEqual(
    YAML.parse(readFileSync(join(CHART, "../../docs/alerts.yml"), "utf8")),
  );
  const dashboard = all.find(({ metadata }) => metadata.name === "cairn-dashboard")!;
  expect(JSON.parse(dashboard["data"]["cairn.json"])).toEqual(
    await Bun.file(join(CHART, "files/dashboard.json")).json(),
  );
});

helmTest(
  "a generated Secret cannot be overwritten, and OpenShift chooses the user (helm)",
  async () => {
    const all = await render("nodes=3", "cairn", "--api-versions", "security.openshift.io/v1");
    expect(ofKind(all, "Secret")["immutable"]).toBe(true);
    expect(Object.keys(podOf(all)["spec"].securityContext)).toEqual([
      "runAsNonRoot",
      "fsGroupChangePolicy",
      "seccompProfile",
    ]);
  },
);

for (const [values, cause] of [
  ["replicas=3", "replicas"],
  ["nodes=0", "nodes"],
  ["s3.buckets={Upper}", "buckets"],
  ["removedNodes={cairn-2}", "cairn-2 is in removedNodes"],
  ["nbd.enabled=true", "any pod could write to every volume"],
  ["tls.clientCaPorts={nbd}", "needs tls.secretName"],
  ["service.name=cairn-nodes", "the name of another Service"],
  ["service.name=cairn-outside,outside.type=NodePort", "the name of another Service"],
  ["tls.auto=true,tls.secretName=tls", "exclude each other"],
  ["tls.auto=false,tls.names={s3.test}", "needs tls.auto"],
  ["restore.enabled=true", "needs backup.target"],
  ["backup.enabled=true,backup.secretName=s,backup.target=dir:/backups", "needs backup.claimName"],
  ["monitoring.podMonitor=true,tokens.read=false", "needs tokens.read"],
] as const)
  helmTest(`${values} is refused (helm)`, async () => {
    const { exitCode, stderr } =
      await $`helm template ${CHART} --name-template cairn --set ${values}`.quiet().nothrow();
    expect(exitCode).toBe(1);
    expect(stderr.toString()).toContain(cause);
  });

helmTest("the Service takes another name and port, and the Ingress follows (helm)", async () => {
  const all = await render(`${EVERYTHING},service.name=minio,service.s3Port=9000`);
  const service = all.find(({ metadata }) => metadata.name === "minio")!;
  expect(service["spec"].ports).toContainEqual({ name: "s3", port: 9000, targetPort: 7105 });
  const { rules, tls } = ofKind(all, "Ingress")["spec"];
  expect(rules.map(({ host, http }: Resource) => [host, http.paths[0].backend.service])).toEqual([
    ["console.test", { name: "minio", port: { name: "console" } }],
    ["s3.test", { name: "minio", port: { name: "s3" } }],
  ]);
  expect(tls).toEqual([{ secretName: "outer", hosts: ["s3.test", "console.test"] }]);
  expect(podOf(all)).toEqual(podOf(await render(EVERYTHING)));
  expect(ofKind(await render("service=null,ingress=null"), "Ingress")).toBeUndefined();
  const refusalOf = (values: string) => render(values).catch(({ stderr }) => String(stderr));
  expect(await refusalOf("service.s3Port=7102")).toContain("is the port of admin");
  expect(await refusalOf("ingress.consoleHosts={a.test}")).toContain("needs console.enabled");
});

helmTest("websites get their port, their certificates and hosts of their own (helm)", async () => {
  const values = "website.enabled=true,ingress.websiteHosts={www.test},tls.publicSecretNames={www}";
  const all = await render(values);
  const node = nodeOf(all);
  expect(node["env"]).toContainEqual({ name: "CAIRN_WEBSITE_PORT", value: "7108" });
  expect(node["env"]).toContainEqual({
    name: "CAIRN_PUBLIC_CERTS",
    value: "/etc/cairn-public/www",
  });
  expect(node["volumeMounts"]).toContainEqual(
    expect.objectContaining({ mountPath: "/etc/cairn-public/www" }),
  );
  const [rule] = ofKind(all, "Ingress")["spec"].rules;
  expect([rule.host, rule.http.paths[0].backend.service.port]).toEqual([
    "www.test",
    { name: "website" },
  ]);
  expect(nodeOf(await render(NOTHING))["env"]).toContainEqual({
    name: "CAIRN_WEBSITE_PORT",
    value: "",
  });
  const refusalOf = (more: string) =>
    render(`${values},${more}`).catch(({ stderr }) => String(stderr));
  expect(await refusalOf("website.enabled=false")).toContain("needs website.enabled");
  expect(await refusalOf("ingress.s3Hosts={www.test}")).toContain("also a host of S3");
});

test("the chart has no link, so a copy of its folder is whole", async () => {
  expect(await $`find ${CHART} -type l`.text()).toBe("");
});
