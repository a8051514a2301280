/**
 * The chart's CSI driver with a real API server, real sidecars and real kubelets, by the lines of the manual.
 * CAIRN_CONTAINER_LAB names the `enter` of a lab that is up already, and has had `installCsiParts`.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { $ } from "bun";
import { ContainerLab, canRunLab, LAB_NEEDS } from "./lab/container-lab.ts";
import { installCsiParts, SERVER } from "./lab/csi-parts.ts";
import { LabNamespace } from "./lab/namespace.ts";
import { manualBlock, notesLines, scheduledSnapshotObjects } from "./manual-lines.ts";

const TEST_MS = 1_800_000;
const IMAGE = "registry.example.com/cairn:1";
const ON_SERVER = `--set-json 'nodeSelector={"kubernetes.io/hostname":"${SERVER}"},tolerations=[{"key":"server","operator":"Exists"}]'`;
const OF_DATABASE = "-l '!app.kubernetes.io/name'";
/** A Kubernetes has room for one driver, so a test that fails removes its own too. */
const UNINSTALL = "helm uninstall cairn --wait --cascade foreground";
const LOGGED_IN = "export CAIRN_CLUSTER=$PWD/outside PATH=$PWD/dist:$PATH";
const driverAlone = (): string => manualBlock("driverAlone").trim().replace("alpha", "10.77.0.1");
const NEEDS = `${LAB_NEEDS}, go, FUSE, loop devices`;
const canRun = canRunLab && Bun.which("go") !== null;

let lab: ContainerLab;

beforeAll(async () => {
  if (!canRun) return;
  const running = process.env["CAIRN_CONTAINER_LAB"];
  lab = running ? new ContainerLab(running) : await ContainerLab.start();
  if (!running) await installCsiParts(lab, IMAGE);
}, TEST_MS);
afterAll(() => lab?.[Symbol.asyncDispose](), TEST_MS);

function labTest(
  title: string,
  run: (space: LabNamespace, cleanup: AsyncDisposableStack) => Promise<void>,
): void {
  test.skipIf(!canRun)(
    `${title} (${NEEDS})`,
    async () => {
      await using space = await LabNamespace.create(lab);
      await space.must(
        `kubectl label namespace ${space.name} --overwrite pod-security.kubernetes.io/enforce=privileged`,
      );
      await using cleanup = new AsyncDisposableStack();
      await run(space, cleanup).catch(async (error: unknown) => {
        const state = `kubectl get pods,pvc -o wide; kubectl events --types Warning | tail
          kubectl logs -l app.kubernetes.io/name=cairn-csi --all-containers --prefix`;
        process.stderr.write((await space.run(state)).output);
        await space.run(`kubectl delete statefulset db --cascade foreground --timeout 2m || true
          kubectl delete volumesnapshot,pvc ${OF_DATABASE} --timeout 1m || true; ${UNINSTALL}`);
        throw error;
      });
      await space.must(UNINSTALL);
    },
    TEST_MS,
  );
}

const sql = (space: LabNamespace, text: string): Promise<string> =>
  space.must(`kubectl exec db-0 -- psql -U postgres -qAt -c "${text}"`);
const notesOf = (space: LabNamespace): Promise<string> =>
  sql(space, "select string_agg(note, ' ' order by note) from notes");
const machineOf = (space: LabNamespace): Promise<string> =>
  space.must("kubectl get pod db-0 -o jsonpath='{.spec.nodeName}'");
const gibibytesOf = async (space: LabNamespace): Promise<number> =>
  Number(
    await space.must("kubectl exec db-0 -- df -BG --output=size /data | tail -1 | tr -dc 0-9"),
  );

/** Installs the driver with one node of its own, and returns the command for that cluster. */
async function installWithNode(space: LabNamespace): Promise<string> {
  const light = "--set nodes=1,resources.requests.cpu=100m";
  await space.must(`${manualBlock("driver").trim()} ${light} ${ON_SERVER}`);
  return "kubectl exec cairn-0 -c cairn -- cairn";
}

/** Installs the driver for a node on the workstation, and returns the command for that cluster. */
async function installWithOutsideNode(
  space: LabNamespace,
  cleanup: AsyncDisposableStack,
): Promise<string> {
  const cairn = `CAIRN_CLUSTER=${space.folder}/outside dist/cairn`;
  await space.must(`setsid dist/cairn node run --single --dir outside --listen 10.77.0.1 --tls auto \\
    < /dev/null > outside.log 2>&1 & echo $! > outside.pid`);
  cleanup.defer(async () => void (await space.must("kill $(< outside.pid)")));
  await space.until(`${cairn} status`);
  await space.must(`${LOGGED_IN}; ${driverAlone()} ${ON_SERVER}`);
  return cairn;
}

async function startDatabase(space: LabNamespace): Promise<void> {
  await space.must(manualBlock("database"));
  await sql(space, "create table notes (note text); insert into notes values ('monday')");
}

/** Deletes the database, and sees that neither the cluster nor a machine keeps anything of it. */
async function deleteEverything(space: LabNamespace, cairn: string): Promise<void> {
  await space.must(`kubectl delete statefulset,volumesnapshot,pvc ${OF_DATABASE}`);
  await space.until(
    `[ -z "$(kubectl get pv,volumesnapshotcontent | grep -v ' local ' | grep cairn)" ]`,
  );
  expect(await space.must(`${cairn} volume list --json`)).not.toContain("pvc-");
  for (const machine of ["m1", "m2"]) {
    await space.until(`[ "$(lab on ${machine} ls /run/cairn-volumes/csi)" = plugin.lock ]`);
    expect(await space.must(`lab on ${machine} cat /proc/mounts`)).not.toContain("/dev/loop");
  }
  const logs = "kubectl logs -l app.kubernetes.io/name=cairn-csi --all-containers --tail -1";
  expect((await space.must(logs)).match(/.*forbidden.*/g)).toBeNull();
}

labTest("a database's claim is made, grown, snapshotted, restored and deleted", async (space) => {
  const cairn = await installWithNode(space);
  await space.must(notesLines(await space.must("helm get notes cairn")).join("\n"));
  await startDatabase(space);
  expect(await space.must(`${cairn} volume list`)).toMatch(
    new RegExp(`^pvc-.* ${space.name}/db +${await machineOf(space)}\\b`, "m"),
  );
  expect(await gibibytesOf(space)).toBe(1);

  // The stand-in's device has its new size only once it is staged again.
  await space.must(`kubectl patch pvc db -p '{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}'
    kubectl wait pvc db --for condition=FileSystemResizePending --timeout 2m
    kubectl scale statefulset db --replicas 0`);
  await space.until(`${cairn} volume list --json`, '"assignment":null');
  await space.must(`kubectl scale statefulset db --replicas 1 && kubectl rollout status statefulset db
    kubectl wait pvc db --for jsonpath='{.status.capacity.storage}'=2Gi --timeout 2m`);
  expect([await gibibytesOf(space), await notesOf(space)]).toEqual([2, "monday"]);

  await space.must(manualBlock("snapshot"));
  await sql(space, "insert into notes values ('tuesday')");
  await space.must(manualBlock("restoredClaim"));
  expect([await gibibytesOf(space), await notesOf(space)]).toEqual([3, "monday"]);
  await deleteEverything(space, cairn);

  // An upgrade keeps the token, and each new plugin takes over from the old one.
  const token = "kubectl get secret cairn-csi -o jsonpath='{.data.token}'";
  const before = await space.must(token);
  await space.must(`helm upgrade cairn scripts/chart --reuse-values --set csi.node.resources.requests.cpu=20m
    kubectl rollout status daemonset cairn-csi-node --timeout 5m`);
  expect(await space.must(token)).toBe(before);
  const log = await space.until(
    "kubectl logs daemonset/cairn-csi-node --all-containers",
    "has registered",
  );
  expect(log).toContain("waiting for this machine's running plugin to end");
});

labTest("a scheduled snapshot is restored by the objects of the reference", async (space) => {
  const cairn = await installWithNode(space);
  await startDatabase(space);
  const volume = await space.must("kubectl get pvc db -o jsonpath='{.spec.volumeName}'");
  await space.must(`${cairn} volume set ${volume} --snapshot-schedule 6h:28`);
  const listing = await space.until(`${cairn} volume snapshot list ${volume}`, "auto-");
  await sql(space, "insert into notes values ('tuesday')");
  const objects = scheduledSnapshotObjects()
    .replace("VOLUME:SNAPSHOT", `${volume}:${/auto-\S+/.exec(listing)![0]}`)
    .replaceAll("namespace: default", `namespace: ${space.name}`);
  await space.must(`echo ${$.escape(objects)} | kubectl apply -f -
    ${manualBlock("restoredClaim").replace("name: monday", "name: rescue")}`);
  expect(await notesOf(space)).toBe("monday");
  await space.must("kubectl delete volumesnapshot/rescue volumesnapshotcontent/rescue");
  expect(await space.must(`${cairn} volume snapshot list ${volume}`)).toContain("auto-");
  await deleteEverything(space, cairn);
});

labTest(
  "a pod leaves a machine that is cut off, whose later writes never land",
  async (space, cleanup) => {
    const cairn = await installWithOutsideNode(space, cleanup);
    await startDatabase(space);
    const old = await machineOf(space);
    const mountOn = async (machine: string): Promise<string[]> =>
      (await space.must(`lab on ${machine} grep -m1 globalmount /proc/mounts`)).split(" ");
    const [, folder] = await mountOn(old);
    // These writes overwrite a block that the file has, so they need no journal to reach the volume.
    const write = (text: string): string =>
      `printf %-4096s ${text} | lab on ${old} dd of=${folder}/mark bs=4096 iflag=fullblock oflag=direct conv=notrunc,fsync`;
    await space.must(write("before-the-cut"));

    await space.must(`ip link set ${old} down
    { ${write("after-the-cut")} && echo landed || echo refused; } < /dev/null > late.log 2>&1 &`);
    await space.must(`kubectl wait node ${old} --for condition=Ready=Unknown --timeout 3m
    MACHINE=${old}; ${manualBlock("deadMachine")}`);
    await space.until(
      "kubectl get pod db-0 -o jsonpath='{.spec.nodeName}'",
      old === "m1" ? "m2" : "m1",
    );
    await space.must("kubectl wait pod db-0 --for condition=Ready --timeout 5m");
    await sql(space, "insert into notes values ('tuesday')");
    expect(await space.must("cat late.log")).toBe("");

    await space.must(`ip link set ${old} up`);
    expect(await space.until("grep -E 'landed|refused' late.log")).toBe("refused\n");
    await space.until(`[ "$(lab on ${old} ls /run/cairn-volumes/csi)" = plugin.lock ]`);
    await space.must(`MACHINE=${old}; ${manualBlock("deadMachine").trim()}-`);

    // Back on the old machine, everything is read from the cluster again.
    const other = await machineOf(space);
    await space.must(`kubectl cordon ${other} && kubectl delete pod db-0
    kubectl wait pod db-0 --for create --timeout 5m
    kubectl wait pod db-0 --for condition=Ready --timeout 5m; kubectl uncordon ${other}`);
    expect([await machineOf(space), await notesOf(space)]).toEqual([old, "monday tuesday"]);
    const [device] = await mountOn(old);
    expect(
      await space.must(`lab on ${old} grep -aoE '(before|after)-the-cut' ${device} | sort -u`),
    ).toBe("before-the-cut");
    await deleteEverything(space, cairn);
  },
);

labTest("raw blocks are cloned, and a claim for many writers is told why not", async (space) => {
  const apply = (kind: string, name: string, spec: object): Promise<string> => {
    const object = { apiVersion: "v1", kind, metadata: { name }, spec };
    return space.must(`echo ${$.escape(JSON.stringify(object))} | kubectl apply -f -`);
  };
  const claim = (name: string, more: object = {}): Promise<string> =>
    apply("PersistentVolumeClaim", name, {
      storageClassName: "cairn",
      volumeMode: "Block",
      accessModes: ["ReadWriteOncePod"],
      resources: { requests: { storage: "32Mi" } },
      ...more,
    });
  async function runOn(name: string, script: string): Promise<string> {
    const volumeDevices = [{ name, devicePath: "/dev/disk" }];
    await apply("Pod", name, {
      restartPolicy: "Never",
      containers: [{ name, image: "postgres:15", command: ["sh", "-c", script], volumeDevices }],
      volumes: [{ name, persistentVolumeClaim: { claimName: name } }],
    });
    await space.must(
      `kubectl wait pod ${name} --for jsonpath='{.status.phase}'=Succeeded --timeout 5m`,
    );
    return await space.must(`kubectl logs ${name} && kubectl delete pod ${name} > /dev/null`);
  }
  const cairn = await installWithNode(space);
  await claim("shared", { accessModes: ["ReadWriteMany"] });
  await space.until("kubectl describe pvc shared", "serves one machine at a time");
  await claim("first");
  await runOn("first", "printf monday | dd of=/dev/disk conv=fsync");
  await claim("copy", { dataSource: { kind: "PersistentVolumeClaim", name: "first" } });
  expect(await runOn("copy", "head -c 6 /dev/disk")).toBe("monday");
  await deleteEverything(space, cairn);
});

labTest(
  "a second Kubernetes rehearses beside production, and takes over after a disaster",
  async (space, cleanup) => {
    const cairn = await installWithOutsideNode(space, cleanup);
    await startDatabase(space);
    const volume = await space.must("kubectl get pvc db -o jsonpath='{.spec.volumeName}'");
    const inSecond = `export KUBECONFIG=/run/lab/second; ${LOGGED_IN}; VOLUME=${volume} NAMESPACE=default`;
    const second = (script: string): Promise<string> => space.must(`${inSecond}\n${script}`);
    const notes = `kubectl exec db-0 -- psql -U postgres -qAt -c "select string_agg(note, ' ' order by note) from notes"`;
    await second(`lab second $KUBECONFIG
    for image in ${IMAGE} postgres:15 $(docker images --format '{{.Repository}}:{{.Tag}}' | grep sig-storage); do
      lab push $image m4
    done
    ${driverAlone().replace("token create kubernetes", "token create second")}`);
    cleanup.defer(async () => void (await space.must("lab halt m4")));

    // A plain copy of the PersistentVolume has lost its claim, so the provisioner asks to delete its volume.
    await space.must(
      `kubectl get pv ${volume} -o json | jq 'del(.metadata.resourceVersion)' > copy.json`,
    );
    await second("kubectl create -f copy.json");
    await space.until(`${inSecond}; kubectl describe pv $VOLUME`, "belongs to another Kubernetes");
    const forget = `kubectl patch pv ${volume} -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'
    kubectl delete pv ${volume} --timeout 2m`;
    await second(forget);

    await second(`${manualBlock("drill")}\n${manualBlock("database")}`);
    await sql(space, "insert into notes values ('tuesday')");
    expect(await second(notes)).toBe("monday");
    await second(manualBlock("drillEnd"));
    await space.until(`[ "$(${cairn} volume list --quiet)" = ${volume} ]`);

    const transfer = `LOST=$(cairn volume status $VOLUME | grep -oP 'Kubernetes \\K[0-9a-f-]+')
    ${manualBlock("transfer")}`;
    await expect(second(transfer)).rejects.toThrow("is in use on");
    const old = await machineOf(space);
    await space.must(`ip link set ${old} down`);
    await space.until(`${inSecond}\n${transfer}`);
    await second(`${manualBlock("foundVolume")}\n${manualBlock("database")}`);
    expect(await second(notes)).toBe("monday tuesday");

    // The first Kubernetes returns, and its claim is deleted.
    await space.must(`ip link set ${old} up; kubectl delete statefulset/db pvc/db --timeout 5m`);
    await space.until(`kubectl describe pv ${volume}`, "belongs to another Kubernetes");
    await space.must(forget);
    expect(await second(notes)).toBe("monday tuesday");
  },
);
