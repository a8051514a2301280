/** What makes a Debian guest a machine of Kubernetes: containerd with its images, and a kubelet. */
import { createHash } from "node:crypto";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { RELEASE_BINARY } from "../../../scripts/built-release.ts";
import { SHORT_RUN_SETTINGS } from "../../../scripts/tests/runtime.ts";
import { BINARY } from "../../cli/run-cairn.ts";
import { LAB_TOOLS } from "../../containers/lab/container-lab.ts";
import { tool } from "../../volume/volume-cluster.ts";

export const MACHINE_PACKAGES = "containerd,runc,containernetworking-plugins,procps,iproute2";
/** The tag 1 has the last release, and the tag 2 this tree's binary. */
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
  // The guest has no kube-proxy, and the plugin calls the API server at its Service's address.
  "etc/systemd/system/api-server.socket": `[Socket]
ExecStartPre=ip address replace 10.96.0.1/32 dev lo
ListenStream=10.96.0.1:443
[Install]
WantedBy=sockets.target
`,
  "etc/systemd/system/api-server.service":
    "[Service]\nExecStart=/lib/systemd/systemd-socket-proxyd 10.0.2.2:6443\n",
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
  symlinkSync("/proc/mounts", at("top/etc/mtab"));
  for (const [layer, binary] of Object.entries({ "old.tar": RELEASE_BINARY, "new.tar": BINARY })) {
    cpSync(binary, at("top/usr/local/bin/cairn"));
    await tool("tar", "-cf", at(layer), "-C", at("top"), "usr", "etc");
  }
  symlinkSync(join(LAB_TOOLS, "base.tar"), at("base.tar"));
  const digestOf = (layer: string): string =>
    `sha256:${createHash("sha256")
      .update(readFileSync(at(layer)))
      .digest("hex")}`;
  const settings = {
    PATH: "/usr/local/bin:/usr/sbin:/usr/bin",
    ...{ HOME: "/tmp", CAIRN_IN_IMAGE: "1", ...SHORT_RUN_SETTINGS },
  };
  const describe = (name: string, entrypoint: string[], tag: string, top: string): object => {
    const layers = ["base.tar", top];
    const Env = Object.entries(settings).map((each) => each.join("="));
    const rootfs = { type: "layers", diff_ids: layers.map(digestOf) };
    const config = { Entrypoint: entrypoint, Env };
    writeFileSync(at(name), JSON.stringify({ architecture: "amd64", os: "linux", config, rootfs }));
    return { Config: name, RepoTags: [tag], Layers: layers };
  };
  const manifest = [
    describe("old.json", ["cairn"], `${IMAGE}:1`, "old.tar"),
    describe("new.json", ["cairn"], `${IMAGE}:2`, "new.tar"),
    describe("pause.json", ["sleep", "infinity"], PAUSE, "new.tar"),
  ];
  writeFileSync(at("manifest.json"), JSON.stringify(manifest));
  const names = [
    "manifest.json",
    "old.json",
    "new.json",
    "pause.json",
    "base.tar",
    "old.tar",
    "new.tar",
  ];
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
  await tool("chroot", root, "systemctl", "enable", "kubelet", "api-server.socket");
}
