/** What makes a Debian guest a machine of Kubernetes: containerd with its images, and a kubelet. */
import { createHash } from "node:crypto";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { SHORT_RUN_SETTINGS } from "../../../scripts/tests/runtime.ts";
import { BINARY } from "../../cli/run-cairn.ts";
import { LAB_TOOLS } from "../../containers/lab/container-lab.ts";
import { tool } from "../../volume/volume-cluster.ts";

export const MACHINE_PACKAGES = "containerd,runc,containernetworking-plugins,procps";
/** The image has two tags, so that an upgrade has something to change. */
export const IMAGE = "localhost/cairn";
const PAUSE = "localhost/pause:1";

/** Every pod has the machine's network. The kubelet still wants one of CNI before it is ready. */
const FILES = {
  "etc/hosts": "127.0.0.1 localhost\n10.0.2.15 guest\n",
  "etc/resolv.conf": "nameserver 127.0.0.1\n",
  "etc/cni/net.d/none.conflist": `{ "cniVersion": "0.3.1", "name": "none", "plugins": [{ "type": "loopback" }] }`,
  "etc/containerd/config.toml": `version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "${PAUSE}"
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d" }
`,
  "etc/kubelet.yaml": `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { x509: { clientCAFile: /etc/kubernetes/cert.pem }, webhook: { enabled: false }, anonymous: { enabled: false } }
authorization: { mode: AlwaysAllow }
tlsCertFile: /etc/kubernetes/cert.pem
tlsPrivateKeyFile: /etc/kubernetes/key.pem
cgroupDriver: cgroupfs
clusterDNS: [127.0.0.1]
makeIPTablesUtilChains: false
`,
  // The kubelet's and containerd's periodic work would take most of the emulated CPU from the pods.
  "etc/systemd/system/system.slice.d/weight.conf": "[Slice]\nCPUWeight=40\n",
  "etc/systemd/system/kubelet.service": `[Unit]
After=containerd.service
[Service]
Environment=GOGC=400
ExecStart=kubelet --config /etc/kubelet.yaml --kubeconfig /etc/kubernetes/config --node-ip 10.0.2.15 --housekeeping-interval 1m
Restart=always
[Install]
WantedBy=multi-user.target
`,
};

/** Unpacking is slow under emulation, so the guest's containerd does it on the host. */
const IMPORT = `mount -t proc proc /proc; mount -t tmpfs run /run
containerd --log-level error &
until ctr version > /dev/null 2>&1; do kill -0 $!; sleep 0.2; done
ctr -n k8s.io images import /images.tar
kill $!; wait; rm /images.tar`;

/** Writes the images as `docker save` would. Cairn's has what the driver needs of the Containerfile. */
async function writeImages(folder: string, archive: string): Promise<void> {
  const at = (path: string): string => join(folder, path);
  for (const path of ["top/usr/local/bin", "top/etc"]) mkdirSync(at(path), { recursive: true });
  cpSync(BINARY, at("top/usr/local/bin/cairn"));
  symlinkSync("/proc/mounts", at("top/etc/mtab"));
  await tool("tar", "-cf", at("top.tar"), "-C", at("top"), "usr", "etc");
  symlinkSync(join(LAB_TOOLS, "base.tar"), at("base.tar"));
  const layers = ["base.tar", "top.tar"];
  const digests = layers.map(
    (name) =>
      `sha256:${createHash("sha256")
        .update(readFileSync(at(name)))
        .digest("hex")}`,
  );
  const settings = {
    PATH: "/usr/local/bin:/usr/sbin:/usr/bin",
    ...{ HOME: "/tmp", CAIRN_IN_IMAGE: "1", ...SHORT_RUN_SETTINGS },
  };
  const describe = (name: string, entrypoint: string[], tags: string[]): object => {
    const Env = Object.entries(settings).map((each) => each.join("="));
    const rootfs = { type: "layers", diff_ids: digests };
    const config = { Entrypoint: entrypoint, Env };
    writeFileSync(at(name), JSON.stringify({ architecture: "amd64", os: "linux", config, rootfs }));
    return { Config: name, RepoTags: tags, Layers: layers };
  };
  const manifest = [
    describe("cairn.json", ["cairn"], [`${IMAGE}:1`, `${IMAGE}:2`]),
    describe("pause.json", ["sleep", "infinity"], [PAUSE]),
  ];
  writeFileSync(at("manifest.json"), JSON.stringify(manifest));
  const names = ["manifest.json", "cairn.json", "pause.json", ...layers];
  await tool("tar", "-chf", archive, "-C", folder, ...names);
}

/** `folder` has the folder `kubernetes`, with the kubelet's credentials. */
export async function prepareMachine(root: string, folder: string): Promise<void> {
  for (const [path, text] of Object.entries(FILES)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  cpSync(join(folder, "kubernetes"), join(root, "etc/kubernetes"), { recursive: true });
  await writeImages(join(folder, "images"), join(root, "images.tar"));
  const apart = ["unshare", "--mount", "--net", "--pid", "--kill-child"];
  await tool(...apart, "chroot", root, "sh", "-ec", IMPORT);
  await tool("chroot", root, "systemctl", "enable", "kubelet");
}
