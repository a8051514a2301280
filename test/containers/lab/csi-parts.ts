/** What the CSI driver needs in the lab, which can pull no image: sidecars, a database, and the snapshot controller. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { $, YAML } from "bun";
import { CHART } from "../../../scripts/containers/write-manifest.ts";
import { type ContainerLab, LAB_TOOLS } from "./container-lab.ts";

type Values = { readonly csi: { readonly sidecars: Readonly<Record<string, string>> } };

/** The machine of Cairn's node and the controller. Pods with volumes run on the other two. */
export const SERVER = "m3";
const PARTS = "/run/lab/tools/csi";

/** Cairn's image, whose node plugin does without the nbd module. */
const STAND_IN_IMAGE = `FROM cairn
ENTRYPOINT ["sh", "-c", "[ \\"$1 $2\\" != 'csi node' ] || set -- \\"$@\\" --stand-in; exec cairn-entrypoint \\"$@\\"", "sh"]`;

/** Does as much as the manual's example asks of PostgreSQL's own image. */
const DATABASE_START = `install -d -o postgres -m 700 $PGDATA /run/postgresql
as="setpriv --reuid postgres --regid postgres --clear-groups"
[ -e $PGDATA/PG_VERSION ] || $as initdb --data-checksums
rm -f $PGDATA/postmaster.pid
exec $as postgres -h 0.0.0.0`;

export async function installCsiParts(lab: ContainerLab, image: string): Promise<void> {
  await $`${import.meta.dir}/install-sidecars.sh ${LAB_TOOLS}/csi`;
  await $`${import.meta.dir}/install-database.sh ${LAB_TOOLS}`;
  const values = YAML.parse(readFileSync(join(CHART, "values.yaml"), "utf8")) as Values;
  for (const sidecar of ["provisioner", "resizer", "snapshotter"]) {
    const tagged = values.csi.sidecars[sidecar]!;
    const name = `registry.example.com/sig-storage/${tagged}`;
    await lab.must(`grep -q 'external-${sidecar}/v[0-9]*@${tagged.split(":")[1]}' ${PARTS}/sidecars
      tar -c -C ${PARTS}/bin csi-${sidecar} | docker import --change 'ENTRYPOINT ["/csi-${sidecar}"]' - ${name}
      lab push ${name} ${SERVER}`);
  }
  const start = $.escape(`CMD ${JSON.stringify(["sh", "-ec", DATABASE_START])}`);
  await lab.must(`docker import --change ${start} --change 'STOPSIGNAL SIGINT' \\
      --change 'ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin' /run/lab/tools/database.tar postgres:15
    lab push postgres:15 m1 && lab push postgres:15 m2
    docker build --quiet -t cairn -f scripts/containers/Containerfile dist
    echo ${$.escape(STAND_IN_IMAGE)} | docker build --quiet -t ${image} - && lab push ${image}
    kubectl taint node ${SERVER} server:NoSchedule --overwrite
    kubectl apply -f ${PARTS}/crds && kubectl wait -f ${PARTS}/crds --for condition=Established
    setsid ${PARTS}/bin/snapshot-controller --kubeconfig "$KUBECONFIG" < /dev/null >> /run/lab/log/snapshots.log 2>&1 &`);
}
