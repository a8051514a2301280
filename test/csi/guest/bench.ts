/**
 * A Kubernetes whose one machine is an emulated guest with the nbd module, and runs the chart's node
 * plugin. Everything else runs on the host, in a network of its own, since emulation is slow.
 */
import { randomBytes } from "node:crypto";
import { openSync } from "node:fs";
import { join } from "node:path";
import { buildLastRelease, RELEASE_BINARY } from "../../../scripts/built-release.ts";
import { CHART } from "../../../scripts/containers/write-manifest.ts";
import { BINARY } from "../../cli/run-cairn.ts";
import { eventually } from "../../cluster/eventually.ts";
import { LAB_TOOLS } from "../../containers/lab/container-lab.ts";
import { DebianGuest, openGuestNetwork } from "../../volume/debian-guest.ts";
import { tool } from "../../volume/volume-cluster.ts";
import { IMAGE, MACHINE_PACKAGES, prepareMachine } from "./machine.ts";

export const NODES: readonly string[] = ["a", "b", "c"];
const PEERS = "a=10.0.2.2:6101,b=10.0.2.2:7101,c=10.0.2.2:8101";
const ADDRESSES = "https://10.0.2.2:6102,https://10.0.2.2:7102,https://10.0.2.2:8102";
const WAIT_MS = 900_000;
const [CERT, KEY] = ["kubernetes/cert.pem", "kubernetes/key.pem"];

/** One certificate is the authority's, the servers' and every client's. */
const CREDENTIALS = `mkdir kubernetes
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -keyout ${KEY} -out ${CERT} \\
  -subj /O=system:masters/CN=lab -addext subjectAltName=IP:10.0.2.2,IP:10.96.0.1
cat > $KUBECONFIG << END
apiVersion: v1
kind: Config
clusters: [{ name: lab, cluster: { server: "https://10.0.2.2:6443", certificate-authority: cert.pem } }]
users: [{ name: lab, user: { client-certificate: cert.pem, client-key: key.pem } }]
contexts: [{ name: lab, context: { cluster: lab, user: lab } }]
current-context: lab
END`;

const API_SERVER = `kube-apiserver --etcd-servers http://127.0.0.1:2379 --service-cluster-ip-range 10.96.0.0/16 \\
  --advertise-address 10.0.2.2 --bind-address 10.0.2.2 --authorization-mode RBAC --allow-privileged \\
  --tls-cert-file ${CERT} --tls-private-key-file ${KEY} --client-ca-file ${CERT} --enable-priority-and-fairness=false \\
  --kubelet-client-certificate ${CERT} --kubelet-client-key ${KEY} --kubelet-preferred-address-types InternalIP \\
  --service-account-key-file ${KEY} --service-account-signing-key-file ${KEY} --service-account-issuer https://lab`;
const CLIENT = "--kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0";
const SIDECAR = "--kubeconfig $KUBECONFIG --csi-address $PWD/csi.sock --timeout 60s";

/** Without the controller of Deployments, the chart's own CSI controller gets no pod. */
const CONTROLLERS = {
  controllers: `kube-controller-manager ${CLIENT} --root-ca-file ${CERT} --node-monitor-grace-period 20m \\
    --controllers daemonset,nodelifecycle,persistentvolume-binder,pv-protection,pvc-protection,root-ca-cert-publisher,serviceaccount`,
  scheduler: `kube-scheduler ${CLIENT}`,
};
const SIDECARS = {
  provisioner: `csi-provisioner ${SIDECAR} --extra-create-metadata --default-fstype=ext4`,
  resizer: `csi-resizer ${SIDECAR} --handle-volume-inuse-error=false`,
};

/** The controller has the service account that its pod would have. */
const ACCOUNT = `mkdir account; cp ${CERT} account/ca.crt
kubectl create token cairn-csi-controller --duration 24h > account/token`;
const IN_KUBERNETES = "KUBERNETES_SERVICE_HOST=10.0.2.2 KUBERNETES_SERVICE_PORT=6443";

/** The steps of "A cluster elsewhere" in docs/reference/csi.md. */
const ACCESS = `cairn token create kubernetes --grant 'volume:pvc-*:rw' > token
cairn tls ca > ca-cert.pem
kubectl create secret generic cairn-access --from-file=token --from-file=ca-cert.pem`;
const INSTALL = `install --set csi.enabled=true \\
  --set image=${IMAGE}:1,imagePullPolicy=Never,csi.sidecars.registry=localhost \\
  --set csi.external.secretName=cairn-access --set 'csi.external.addresses={${ADDRESSES}}'`;

export class KubernetesGuest {
  readonly guest: DebianGuest;
  private readonly folder: string;
  private readonly enter: readonly string[];
  private readonly daemons = new Map<string, Bun.Subprocess>();
  private readonly secret = randomBytes(32).toString("hex");

  private constructor(folder: string, root: string | undefined, enter: readonly string[]) {
    this.folder = folder;
    this.enter = enter;
    this.guest = new DebianGuest(folder, root, enter);
  }

  /** `folder` gets the logs, and `root` keeps the guest's download. `stack` ends every process. */
  static async open(
    stack: AsyncDisposableStack,
    folder: string,
    root?: string,
  ): Promise<KubernetesGuest> {
    const lab = join(import.meta.dir, "../../containers/lab");
    await tool(join(lab, "install.sh"), LAB_TOOLS);
    await tool(join(lab, "install-sidecars.sh"), join(LAB_TOOLS, "csi"));
    await buildLastRelease();
    const bench = new KubernetesGuest(folder, root, await openGuestNetwork(stack));
    stack.defer(() => bench.kill(...bench.daemons.keys()));
    stack.use(bench.guest);
    await bench.host(CREDENTIALS);
    await bench.guest.install(
      { "usr/local/bin/kubelet": join(LAB_TOOLS, "conda/bin/kubelet") },
      { packages: MACHINE_PACKAGES, prepare: (copy) => prepareMachine(copy, folder) },
    );
    await Promise.all([bench.guest.boot(), bench.startHost()]);
    return bench;
  }

  /** Runs lines of bash with `kubectl`, `helm` and `cairn`, up to the first that fails. */
  async host(script: string): Promise<string> {
    return (await tool(...this.lineOf(script))).trim();
  }

  /** Runs a command of helm for the release. */
  async helm(words: string): Promise<void> {
    await this.host(`helm ${words} cairn ${CHART}`);
  }

  /** Runs the lines until they succeed. */
  async until(script: string): Promise<string> {
    const ran = await eventually(
      () => this.host(`sleep 2\n${script}`).catch((error: Error) => error),
      (result) => typeof result === "string",
      WAIT_MS,
      String,
    );
    return String(ran);
  }

  startNodes(...names: string[]): void {
    for (const name of names)
      this.start(
        name,
        `env CAIRN_SECRET=${this.secret} cairn node run --no-merge --name ${name} --dir ${name} --peers ${PEERS} --tls auto`,
      );
  }

  /** Starts the driver's controller from this binary, in place of the one that runs. */
  async startDriver(binary: string): Promise<void> {
    await this.kill("driver");
    this.start(
      "driver",
      `env CAIRN_CA=ca-cert.pem ${IN_KUBERNETES} ${binary} csi controller --socket csi.sock \\
        --cluster ${ADDRESSES} --token-file token --service-account account`,
    );
    // The sidecars exit when they lose the socket.
    await this.kill(...Object.keys(SIDECARS));
    for (const [name, line] of Object.entries(SIDECARS)) this.start(name, line);
  }

  async kill(...names: string[]): Promise<void> {
    for (const name of names) this.daemons.get(name)?.kill("SIGKILL");
    for (const name of names) await this.daemons.get(name)?.exited;
  }

  private async startHost(): Promise<void> {
    this.start("etcd", "etcd --data-dir etcd --unsafe-no-fsync");
    this.start("apiserver", API_SERVER);
    this.startNodes(...NODES);
    await this.until(`echo ${this.secret} > secret
      cairn login ${ADDRESSES.split(",")[0]} --name lab --token-file secret; cairn volume list`);
    await this.until("kubectl get --raw /readyz; kubectl get namespace default");
    await this.host(ACCESS);
    for (const [name, line] of Object.entries(CONTROLLERS)) this.start(name, line);
    await this.helm(INSTALL);
    await this.host(ACCOUNT);
    await this.startDriver(RELEASE_BINARY);
  }

  private start(name: string, line: string): void {
    const log = openSync(join(this.folder, `${name}.log`), "a");
    this.daemons.set(name, Bun.spawn(this.lineOf(`exec ${line}`), { stdout: log, stderr: log }));
  }

  private lineOf(script: string): string[] {
    const { folder } = this;
    const programs = [join(BINARY, ".."), `${LAB_TOOLS}/conda/bin`, `${LAB_TOOLS}/csi/bin`];
    const settings = [
      `PATH=${programs.join(":")}:/usr/sbin:/usr/bin`,
      ...[`HOME=${folder}`, `KUBECONFIG=${folder}/kubernetes/config`, "GOGC=400"],
    ];
    const shell = ["bash", "-euo", "pipefail", "-c", script];
    return [...this.enter, "env", "-i", "-C", folder, ...settings, ...shell];
  }
}
