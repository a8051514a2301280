/**
 * Runs a real Prometheus on a release's PodMonitor and PrometheusRule. The lab has no Prometheus Operator,
 * so this file turns those two objects into a configuration, and fetches the token and the authority that they name.
 */
import type { LabNamespace } from "./namespace.ts";

type KeyOf = { readonly name: string; readonly key: string };
type Endpoint = {
  readonly port: string;
  readonly path: string;
  readonly scheme: string;
  readonly authorization: { readonly credentials: KeyOf };
  readonly tlsConfig: { readonly serverName: string; readonly ca: { readonly configMap: KeyOf } };
  readonly relabelings: readonly Readonly<Record<string, unknown>>[];
};
type Pod = {
  readonly metadata: { readonly name: string };
  readonly spec: { readonly containers: { ports: { name: string; containerPort: number }[] }[] };
  readonly status: { readonly podIP: string };
};

/** Debian's Prometheus cannot discover pods, so the targets are listed, with the label that it would give them. */
const POD_NAME = "__meta_kubernetes_pod_name";
const ADDRESS = "127.0.0.1:9090";
const OPEN_SCHEMA = { type: "object", "x-kubernetes-preserve-unknown-fields": true };

/** Lets Kubernetes store the Operator's two kinds of object. */
export async function defineMonitoringKinds(space: LabNamespace): Promise<void> {
  for (const kind of ["PodMonitor", "PrometheusRule"]) {
    const [plural, group] = [`${kind.toLowerCase()}s`, "monitoring.coreos.com"];
    const schema = { openAPIV3Schema: OPEN_SCHEMA };
    const versions = [{ name: "v1", served: true, storage: true, schema }];
    const definition = {
      apiVersion: "apiextensions.k8s.io/v1",
      kind: "CustomResourceDefinition",
      metadata: { name: `${plural}.${group}` },
      spec: { group, scope: "Namespaced", names: { kind, plural }, versions },
    };
    await space.must(`kubectl apply -f - <<< '${JSON.stringify(definition)}'`);
    await space.until(`kubectl get ${plural}`);
  }
}

async function scrapeConfigOf(space: LabNamespace, labels: object, each: Endpoint) {
  const dataOf = async (kind: string, { name, key }: KeyOf): Promise<string> =>
    JSON.parse(await space.must(`kubectl get ${kind} ${name} -o json`)).data[key];
  const selector = Object.entries(labels).map((pair) => pair.join("="));
  const pods: { items: Pod[] } = JSON.parse(
    await space.must(`kubectl get pods -l ${selector.join()} -o json`),
  );
  const targets = pods.items.map(({ metadata, spec, status }) => {
    const port = spec.containers[0]?.ports.find(({ name }) => name === each.port)?.containerPort;
    return { targets: [`${status.podIP}:${port}`], labels: { [POD_NAME]: metadata.name } };
  });
  const [tokenFile, caFile] = [`${space.folder}/token`, `${space.folder}/authority`];
  await space.must(`base64 -d <<< ${await dataOf("secret", each.authorization.credentials)} > ${tokenFile}
    echo '${await dataOf("configmap", each.tlsConfig.ca.configMap)}' > ${caFile}`);
  return {
    job_name: each.path,
    metrics_path: each.path,
    scheme: each.scheme,
    authorization: { credentials_file: tokenFile },
    tls_config: { server_name: each.tlsConfig.serverName, ca_file: caFile },
    static_configs: targets,
    relabel_configs: each.relabelings.map(({ targetLabel, sourceLabels, ...rest }) => ({
      ...rest,
      target_label: targetLabel,
      source_labels: sourceLabels,
    })),
  };
}

export async function startPrometheus(space: LabNamespace) {
  const { spec } = JSON.parse(await space.must("kubectl get podmonitor cairn -o json"));
  const scrapes = [];
  for (const each of spec.podMetricsEndpoints)
    scrapes.push(await scrapeConfigOf(space, spec.selector.matchLabels, each));
  const config = {
    global: { scrape_interval: "5s", evaluation_interval: "5s" },
    rule_files: ["rules.yml"],
    scrape_configs: scrapes,
  };
  const pid = await space.must(`kubectl get prometheusrule cairn -o jsonpath='{.spec}' > rules.yml
    echo '${JSON.stringify(config)}' > prometheus.yml
    ${Bun.which("prometheus")} --config.file prometheus.yml --storage.tsdb.path metrics \\
      --web.listen-address ${ADDRESS} < /dev/null > prometheus.out 2>&1 &
    echo $!`);
  await space.until(`curl -sf ${ADDRESS}/-/ready || { cat prometheus.out; exit 1; }`);
  return {
    /** Returns the `data` of a path of its API. */
    get: async (path: string) =>
      JSON.parse(await space.must(`sleep 1; curl -sf '${ADDRESS}/api/v1/${path}'`)).data,
    [Symbol.asyncDispose]: async (): Promise<void> => void (await space.must(`kill ${pid}`)),
  };
}
