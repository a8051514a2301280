# The control plane of the lab's Kubernetes, and the programs that each machine runs for it.

CERT=/run/lab/cert.pem
KEY=/run/lab/key.pem
# The port of the API server, which also names its data and its logs.
API_PORT=6443

# One certificate is the authority's, the API server's and every client's. Pods call the API server at 10.96.0.1.
make_certificate() {
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -keyout $KEY -out $CERT -subj /O=system:masters/CN=lab \
    -addext "subjectAltName=IP:$WORKSTATION,IP:10.96.0.1" 2> /dev/null
}

write_kubeconfig() {
  install -m 600 /dev/stdin "$KUBECONFIG" << END
apiVersion: v1
kind: Config
clusters: [{ name: lab, cluster: { server: "https://$WORKSTATION:$API_PORT", certificate-authority: $CERT } }]
users: [{ name: lab, user: { client-certificate: $CERT, client-key: $KEY } }]
contexts: [{ name: lab, context: { cluster: lab, user: lab } }]
current-context: lab
END
}

start_api_server() {
  local client=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
  daemon apiserver-$API_PORT kube-apiserver --etcd-servers http://127.0.0.1:2379 --etcd-prefix /$API_PORT \
    --secure-port $API_PORT --service-cluster-ip-range 10.96.0.0/16 \
    --advertise-address $WORKSTATION --bind-address $WORKSTATION --authorization-mode RBAC --allow-privileged \
    --tls-cert-file $CERT --tls-private-key-file $KEY --client-ca-file $CERT \
    --kubelet-client-certificate $CERT --kubelet-client-key $KEY --kubelet-preferred-address-types InternalIP \
    --service-account-key-file $KEY --service-account-signing-key-file $KEY --service-account-issuer https://lab
  wait_for curl -sf --cacert $CERT --cert $CERT --key $KEY "https://$WORKSTATION:$API_PORT/readyz"
  daemon controllers-$API_PORT kube-controller-manager "${client[@]}" --service-account-private-key-file $KEY \
    --root-ca-file $CERT --flex-volume-plugin-dir /run/lab/flex
  daemon scheduler-$API_PORT kube-scheduler "${client[@]}"
}

start_control_plane() { # PROVISIONER
  daemon etcd etcd --data-dir /run/lab/etcd
  start_api_server
  daemon provisioner bun "$1" "https://$WORKSTATION:$API_PORT" $CERT $KEY
  # The times are those that kubeadm sets. No name is forwarded.
  cat > /run/lab/Corefile << END
.:53 {
  bind $WORKSTATION
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $KUBECONFIG
    ttl 30
  }
  cache 30
}
END
  daemon dns coredns -conf /run/lab/Corefile
  kubectl apply -f - > /dev/null << END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: example.com/local
volumeBindingMode: WaitForFirstConsumer
END
  wait_for kubectl get serviceaccount default
  kubectl label namespace default pod-security.kubernetes.io/enforce=restricted > /dev/null
}

# No program may lower its OOM score, which needs a right that the lab may lack.
start_kubelet() {
  local number=${1#m} etc=/run/machines/$1/var/etc
  mkdir -p "$etc/cni"
  cat > "$etc/cni/10-lab.conflist" << END
{ "cniVersion": "1.0.0", "name": "lab", "plugins": [{ "type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": { "type": "host-local", "subnet": "10.244.$number.0/24" } }] }
END
  cat > "$etc/containerd.toml" << END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$PAUSE"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "/var/etc/cni" }
END
  cat > "$etc/kubelet.yaml" << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { x509: { clientCAFile: $CERT }, webhook: { enabled: false }, anonymous: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
clusterDNS: [$WORKSTATION]
clusterDomain: cluster.local
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 100Mi }
# A changed ConfigMap or Secret reaches the pods in this time, which is usually a minute.
syncFrequency: 10s
END
  daemon "$1-containerd" lab on "$1" containerd --config /var/etc/containerd.toml
  wait_for do_on "$1" ctr version
  daemon "$1-kubelet" lab on "$1" kubelet --config /var/etc/kubelet.yaml --kubeconfig "$KUBECONFIG" \
    --node-ip "$(address_of "$1")" --node-labels "topology.kubernetes.io/zone=zone-$number"
  daemon "$1-proxy" lab on "$1" kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/16 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
}
