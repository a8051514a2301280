/** A namespace of the lab's Kubernetes, which enforces the level `restricted`, and has one cluster of Cairn. */
import { randomBytes } from "node:crypto";
import { ContainerLab, type Ran } from "./container-lab.ts";

type Pod = {
  readonly metadata: { readonly name: string; readonly uid: string };
  readonly spec: { readonly nodeName: string };
};

/** Its commands run in that namespace, and in a folder of their own. */
export class LabNamespace extends ContainerLab {
  readonly name: string = `test-${randomBytes(3).toString("hex")}`;
  readonly folder: string = `/run/lab/${this.name}`;

  static async create(lab: ContainerLab): Promise<LabNamespace> {
    const space = new LabNamespace(lab.enter);
    const { name, folder } = space;
    await lab.must(`mkdir ${folder} && cp -r scripts "$KUBECONFIG" ${folder} && ln -s "$PWD/dist" ${folder}
      kubectl create namespace ${name}
      kubectl label namespace ${name} pod-security.kubernetes.io/enforce=restricted`);
    await space.must(`kubectl config set-context --current --namespace ${name}`);
    return space;
  }

  override run(script: string): Promise<Ran> {
    return super.run(`cd ${this.folder}; export KUBECONFIG=$PWD/kubeconfig\n${script}`);
  }

  async pods(): Promise<Pod[]> {
    return JSON.parse(await this.must("kubectl get pods -l app.kubernetes.io/name=cairn -o json"))
      .items;
  }

  /** Each pod's ID, which changes when it is replaced. */
  async podIds(): Promise<string[]> {
    return (await this.pods()).map(({ metadata }) => metadata.uid);
  }

  async machineOf(pod: string): Promise<string> {
    return (await this.pods()).find(({ metadata }) => metadata.name === pod)!.spec.nodeName;
  }

  cairn(words: string, pod = "cairn-0"): Promise<string> {
    return this.must(`kubectl exec ${pod} -c cairn -- cairn ${words}`);
  }

  /** Waits until every pod is current and ready, and the cluster healthy. Returns its status. */
  async settled(): Promise<string> {
    await this.must("kubectl rollout status statefulset cairn --timeout 8m");
    return this.until("kubectl exec cairn-0 -c cairn -- cairn status");
  }

  /** Begins the deletion, which goes on beside the next test. */
  override async [Symbol.asyncDispose](): Promise<void> {
    await this.must(`kubectl delete namespace ${this.name} --wait=false --ignore-not-found`);
  }
}
