/** A cluster as a plain `cairn up` runs it, with the merge. */
import { Cluster } from "../cluster/cluster.ts";

export class DefaultCluster extends Cluster {
  protected override readonly upWords: readonly string[] = [];
}
