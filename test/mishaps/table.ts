/**
 * What goes wrong for operators, as lines of bash for machines.sh. `from` names a public report of the
 * same mishap with another system. The rows run in order on one cluster, which the first ones found.
 */
export type Mishap = {
  readonly name: string;
  readonly from?: string;
  readonly cause: string;
  /** What the operator runs next. Its output is the first message, and is kept in the file `said`. */
  readonly run: string;
  /** The message names the cause, and gives this advice. */
  readonly says: RegExp;
  readonly advises: RegExp;
  /** Follows that advice. */
  readonly repair: string;
  /** What then succeeds: by default `cairn doctor`, which finds nothing. */
  readonly works?: string;
};

const INSTALL = "cairn node install --peers alpha,beta,gamma";
const PUT = "cairn kv put motd hello --timeout 2s";
const START = "on gamma systemctl start cairn";
const FOLLOW = (pattern: string): string => `on gamma "$(advised '${pattern}')"`;
const BY_KEY =
  "CAIRN_S3_KEY=$(< key) cairn s3 put large docs/large --endpoint http://localhost:8080";
const WITH_KEY = "CAIRN_S3_KEY=$(< key) CAIRN_CA=ca.pem";
const CLOCK = /date -u.*set the clock, and run a time service/;

export const FOUNDING: readonly Mishap[] = [
  {
    name: "a firewall admits nothing to a founder",
    from: "etcd-io/etcd#5609",
    cause: `wall beta 'tcp dport 7101-7106 drop'; on alpha ${INSTALL}; cp alpha/etc/cairn/secret .
      on beta ${INSTALL} --secret-file secret; eventually on alpha grep beta /var/lib/cairn/first-wait`,
    run: "on alpha cairn status",
    says: /beta does not answer at https:\/\/beta:7102/,
    advises: /firewall admit TCP ports 7101 and 7102/,
    repair: "no_wall beta",
    works: "! on alpha grep beta /var/lib/cairn/first-wait",
  },
  {
    name: "a login before all founders run",
    cause: ":",
    run: "cairn login alpha --timeout 1s < secret",
    says: /has not met enough other nodes/,
    advises: /every node must run/,
    repair: "on alpha cairn doctor",
    works: "on alpha cairn doctor 2>&1 | grep 'needs every node: gamma'",
  },
  {
    name: "a founder is given another secret",
    cause: "openssl rand -hex 32 > other-secret",
    run: `on gamma ${INSTALL} --secret-file other-secret`,
    says: /alpha at \S+ has another secret/,
    advises: /\/etc\/cairn\/secret on a machine whose node runs/,
    repair: ":",
    works: `on gamma ${INSTALL} --secret-file secret --dry-run`,
  },
  {
    name: "a firewall admits only the admin port",
    from: "etcd-io/etcd#15488",
    cause: `for host in alpha beta gamma; do wall $host 'tcp dport 7101 drop'; done
      on gamma ${INSTALL} --secret-file secret --timeout 1s
      for host in alpha beta gamma; do eventually on $host cairn status '2>&1 | grep PROBLEMS'; done`,
    run: "on alpha cairn doctor",
    says: /\n\nreachability: alpha: cannot reach beta at beta:7101/,
    advises: /^(?!.*CAIRN_CA).*admit TCP port 7101 between all nodes/s,
    repair: "no_wall alpha beta gamma; eventually 'cairn login alpha < secret'",
  },
];

const OF_CLIENTS: readonly Mishap[] = [
  {
    name: "the host's name is mistyped",
    cause: ":",
    run: "cairn login alhpa --timeout 1s < secret",
    says: /alhpa:7102: its name (is not known|could not be looked up)/,
    advises: /spelling of alhpa/,
    repair: ":",
    works: "cairn login alpha < secret",
  },
  {
    name: "the workstation's VPN is down",
    cause: "ip route delete 10.9.0.0/24",
    run: PUT,
    says: /this machine has no route to it/,
    advises: /routes and any VPN/,
    repair: "ip route add 10.9.0.0/24 dev switch",
    works: PUT,
  },
  {
    name: "a login at the S3 port",
    cause: ":",
    run: "cairn login alpha:7105 --timeout 1s < secret",
    says: /alpha:7105 is not an admin port/,
    advises: /admin port: 7102/,
    repair: ":",
    works: "cairn login alpha:7102 < secret",
  },
  {
    name: "a login at the peer port",
    cause: ":",
    run: "cairn login alpha:7101 --timeout 1s < secret",
    says: /alpha:7101: .*closed/,
    advises: /admin port: 7102/,
    repair: ":",
    works: "cairn login alpha:7102 < secret",
  },
  {
    name: "http:// for a port with TLS",
    cause: ":",
    run: "cairn status --cluster http://alpha:7102",
    says: /requires TLS/,
    advises: /https:\/\/ in place of http:\/\//,
    repair: ":",
    works: "CAIRN_TOKEN=$(< secret) cairn status --cluster https://alpha:7102",
  },
  {
    name: "an address without a login or a token",
    from: "k3s-io/k3s#2914",
    cause: "cairn logout",
    run: "cairn status --cluster alpha:7102",
    says: /not trusted by the public authorities/,
    advises: /run `cairn login alpha:7102`/,
    repair: "$(advised login) < secret",
    works: PUT,
  },
  {
    name: "an application has its token, but not the authority",
    cause: `cairn tls ca > ca.pem
      CAIRN_TOKEN=$(cairn token create shop --grant 'kv:*:rw')
      cairn logout
      export CAIRN_TOKEN CAIRN_CLUSTER=https://alpha:7102`,
    run: PUT,
    says: /the token is wrong or an application's/,
    advises: /An application's token also needs CAIRN_CA/,
    // The next rows are the operator's again.
    repair: `CAIRN_CA=$PWD/ca.pem ${PUT} && unset CAIRN_TOKEN CAIRN_CLUSTER && cairn login alpha:7102 < secret`,
    works: PUT,
  },
  {
    name: "an old token is left in the shell",
    cause: "export CAIRN_TOKEN=$(< other-secret)",
    run: PUT,
    says: /the token is wrong/,
    advises: /came from CAIRN_TOKEN/,
    repair: "$(advised unset)",
    works: PUT,
  },
  {
    name: "another cluster's authority is left in the shell",
    from: "kelseyhightower/kubernetes-the-hard-way#302",
    cause: `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout /dev/null -out other.pem
      export CAIRN_CA=$PWD/other.pem`,
    run: PUT,
    says: /not trusted by \S+other\.pem/,
    advises: /other\.pem is not the authority of this server.*unset CAIRN_CA/,
    repair: "unset CAIRN_CA",
    works: PUT,
  },
  {
    name: "the workstation has a proxy that cannot reach the cluster",
    from: "k3s-io/k3s#9227",
    cause: "front ''; export HTTPS_PROXY=http://localhost:8080",
    run: PUT,
    says: /ended at the proxy in HTTPS_PROXY/,
    advises: /add \w+ to NO_PROXY/,
    repair: "export NO_PROXY=$(grep -oP 'add \\K\\w+(?= to NO_PROXY)' said)",
    works: `${PUT} && unset HTTPS_PROXY NO_PROXY`,
  },
  {
    name: "the workstation's clock is a year ahead",
    from: "opsnull/follow-me-install-kubernetes-cluster#290",
    cause: ":",
    run: `shifted +400d ${PUT}`,
    says: /the server's clock is (399|400)d \d+h behind this machine's/,
    advises: CLOCK,
    repair: ":",
    works: PUT,
  },
  {
    name: "the workstation's clock is an hour off",
    cause:
      "cairn s3 bucket create docs; head -c 2000000 /dev/urandom > large; cairn s3 put large docs/large",
    run: "shifted -1h cairn s3 head docs/large",
    says: /the server's clock is (59m|1h).* ahead of this machine's/,
    advises: CLOCK,
    repair: ":",
    works: "cairn s3 head docs/large",
  },
  {
    name: "a revoked key is left in the shell",
    cause: `new_key() { cairn s3 key create --grant '*:rwlda' --json | jq -r '.accessKey + ":" + .secretKey'; }
      export CAIRN_S3_KEY=$(new_key); cairn s3 key delete "\${CAIRN_S3_KEY%:*}" --yes; new_key > key`,
    run: "cairn s3 list docs",
    says: /InvalidAccessKeyId/,
    advises: /no longer has it.*CAIRN_S3_KEY/,
    repair: "unset CAIRN_S3_KEY",
    works: "cairn s3 list docs",
  },
  {
    name: "a reverse proxy limits the size of requests",
    from: "minio/minio#6219",
    cause: "front 'proxy_set_header Host $http_host;'",
    run: BY_KEY,
    says: /413/,
    advises: /proxy on the way limits the size/,
    repair: `front "proxy_set_header Host \\$http_host; $(advised body_size);"`,
    works: BY_KEY,
  },
  {
    name: "a reverse proxy changes the Host header",
    from: "minio/minio#1315",
    cause: "front 'client_max_body_size 0;'",
    run: BY_KEY,
    says: /SignatureDoesNotMatch/,
    advises: /a proxy changes the Host header/,
    repair: "front 'client_max_body_size 0; proxy_set_header Host $http_host;'",
    works: BY_KEY,
  },
  {
    name: "the admin port is given as S3's endpoint",
    from: "minio/mc#4523",
    cause: "cairn tls ca > ca.pem",
    run: `${WITH_KEY} cairn s3 list docs --endpoint https://alpha:7102`,
    says: /S3 does not answer like that/,
    advises: /S3 port is 7105/,
    repair: ":",
    works: `${WITH_KEY} cairn s3 list docs --endpoint https://alpha:7105`,
  },
  {
    name: "http:// for S3's port with TLS",
    cause: ":",
    run: `${WITH_KEY} cairn s3 list docs --endpoint http://alpha:7105 --timeout 1s`,
    says: /closed the connection|requires TLS/,
    advises: /https:\/\//,
    repair: ":",
    works: `${WITH_KEY} cairn s3 list docs --endpoint https://alpha:7105`,
  },
  {
    name: "a server's certificate lacks its intermediate",
    from: "minio/minio#4010",
    cause: `issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout $1.key -out $1.pem "\${@:2}"; }
      issue root; issue middle -CA root.pem -CAkey root.key
      issue localhost -CA middle.pem -CAkey middle.key -addext subjectAltName=DNS:localhost
      secure() { front "} listen 8443 ssl; ssl_certificate $PWD/localhost.pem; ssl_certificate_key $PWD/localhost.key; location /docs { proxy_pass https://alpha:7105; proxy_set_header Host \\$http_host;"; }
      secure`,
    run: `${WITH_KEY} CAIRN_CA=root.pem cairn s3 list docs --endpoint https://localhost:8443`,
    says: /the server's certificate file lacks an intermediate certificate/,
    advises: /append that/,
    repair: "cat middle.pem >> localhost.pem; secure",
    works: `${WITH_KEY} CAIRN_CA=root.pem cairn s3 list docs --endpoint https://localhost:8443`,
  },
  {
    name: "the cluster gets a name that its certificates lack",
    cause: "echo 10.9.0.3 storage.test >> hosts",
    run: "cairn login storage.test --timeout 1s < secret",
    says: /certificate of \S+ is not for storage\.test/,
    advises: /DNS.*--tls-names storage\.test/,
    repair: "on gamma cairn node install --tls-names storage.test",
    works: "cairn login storage.test < secret && cairn login use alpha && cairn doctor",
  },
];

const OF_NETWORKS: readonly Mishap[] = [
  {
    name: "a firewall rejects the workstation at one node",
    cause: "wall gamma 'ip saddr 10.9.0.100 tcp dport 7102 reject with icmpx admin-prohibited'",
    run: "cairn doctor",
    says: /gamma:7102: its machine cannot be reached/,
    advises:
      /it runs, and the other nodes reach it: .*firewalls admit TCP port 7102 from this machine/,
    repair: "no_wall gamma",
  },
  {
    name: "a firewall drops one direction of one link",
    from: "etcd-io/etcd#5609",
    cause: "wall gamma 'ip saddr 10.9.0.2 tcp dport 7101 drop'",
    run: "cairn doctor",
    says: /beta: cannot reach gamma at gamma:7101/,
    advises: /admit TCP port 7101/,
    repair: "no_wall gamma",
  },
  {
    name: "a firewall drops the clients of S3 and etcd at one node",
    cause: "wall beta 'tcp dport 7105-7106 drop'",
    run: "cairn doctor",
    says: /beta: it runs, but this machine cannot connect to \S+:7105 \(S3\), beta:7106 \(etcd\)/,
    advises: /admit TCP port 7105, 7106/,
    repair: "no_wall beta",
  },
  {
    name: "two names lead to each other's machine",
    cause:
      "cp hosts hosts.right; sed 's/beta/BETA/; s/gamma/beta/; s/BETA/gamma/' hosts.right > hosts",
    run: "cairn doctor",
    says: /the name beta leads to the machine of gamma/,
    advises: /^(?!.*tls-names).*correct beta in DNS or \/etc\/hosts/s,
    repair: "cat hosts.right > hosts",
  },
  {
    name: "one machine cannot look up another's name",
    cause: "grep -v gamma hosts > beta/etc/hosts",
    run: "cairn doctor",
    says: /the machine of beta cannot look up the name gamma/,
    advises: /add the name to its \/etc\/hosts/,
    repair: "cat hosts > beta/etc/hosts",
  },
  {
    name: "a tunnel drops large packets",
    cause: "wall gamma 'tcp dport 7101 meta length gt 1200 drop'",
    run: "cairn doctor",
    says: /small packets reach gamma at gamma:7101, but large ones are dropped/,
    advises: /lower the MTU/,
    repair:
      "for host in alpha beta gamma; do on $host ip link set eth0 mtu 1200 gso_max_segs 1; done",
    works: "cairn doctor && no_wall gamma",
  },
  {
    name: "a machine is switched off",
    cause: "on gamma ip link set eth0 down",
    run: "cairn doctor",
    says: /gamma: gives no report/,
    advises: /fix: check that gamma is switched on/,
    repair: "on gamma ip link set eth0 up",
  },
  {
    name: "a machine with a name gets another address",
    from: "etcd-io/etcd#18309",
    cause: "on gamma 'ip address flush eth0; ip address add 10.9.0.13/24 dev eth0'",
    run: "cairn doctor",
    says: /gamma: gives no report/,
    advises: /if it has a new address, make the name gamma lead there on every machine/,
    repair:
      "moved=$(sed 's/^10.9.0.3 /10.9.0.13 /' hosts); for file in hosts */etc/hosts; do echo \"$moved\" > $file; done",
  },
  {
    name: "a machine that is listed by its address gets another",
    from: "etcd-io/etcd#813",
    cause: `for host in alpha beta gamma; do on $host cairn node install --peers alpha,beta,gamma=10.9.0.13; done
      eventually 'cairn node list | grep 10.9.0.13'; eventually cairn doctor
      on gamma 'ip address flush eth0; ip address add 10.9.0.23/24 dev eth0'`,
    run: "cairn doctor",
    says: /gamma: gives no report/,
    advises: /if it has a new address, run `.*--peers alpha,beta,gamma=ADDRESS` on each machine/,
    repair: `line=$(advised ADDRESS); for host in gamma alpha beta; do on $host "\${line/ADDRESS/10.9.0.23} --timeout 5s"; done`,
    // The login and etcd's clients learn the address too.
    works: `cairn doctor && cairn login list | grep 10.9.0.23 | grep -v 10.9.0.13 &&
      (eval "$(cairn env)"; etcdctl member list | grep https://10.9.0.23:7106)`,
  },
  {
    name: "the new address is given without the member's name",
    cause: ":",
    run: "on gamma cairn node install --peers alpha,beta,10.9.0.23",
    says: /this node is called gamma/,
    advises: /write gamma=ADDRESS in --peers/,
    repair: "on gamma cairn node install --peers alpha,beta,gamma=10.9.0.23",
  },
  {
    name: "a node listens on an address that its machine has lost",
    from: "kubernetes/kubeadm#3299",
    cause: "echo CAIRN_LISTEN=10.9.0.13 >> gamma/etc/cairn/env",
    run: "failed_start gamma",
    says: /10\.9\.0\.13:\d+: this machine has no such address/,
    advises: /--listen, such as 0\.0\.0\.0/,
    repair: "on gamma cairn node install --listen 0.0.0.0",
  },
];

const OF_MACHINES: readonly Mishap[] = [
  {
    name: "a service is stopped",
    cause: "on gamma systemctl stop cairn",
    run: "cairn doctor",
    says: /gamma at \S+ the connection was refused/,
    advises: /fix: run `sudo systemctl start cairn` on its machine/,
    repair: FOLLOW("start"),
  },
  {
    name: "a process hangs",
    cause: "kill -STOP $(< gamma/pid)",
    run: "cairn doctor",
    says: /takes connections on TCP port 7102, so the server there hangs/,
    advises: /restart it/,
    repair: "on gamma systemctl restart cairn",
  },
  {
    name: "a node's clock is a year ahead",
    from: "etcd-io/etcd#15488",
    cause: `echo +400d > clock
      echo "LD_PRELOAD=$FAKE_CLOCK FAKETIME_TIMESTAMP_FILE=$PWD/clock FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1" > gamma/variables
      on gamma systemctl restart cairn; : > gamma/variables; eventually grep '"ready"' gamma/log`,
    run: "cairn doctor",
    says: /gamma: .*the server's clock is (399|400)d \d+h ahead/,
    advises: CLOCK,
    repair: "echo +0 > clock",
    works: "cairn doctor && on gamma systemctl restart cairn && eventually cairn doctor",
  },
  {
    name: "another program has a node's port",
    from: "rancher/rke2#3562",
    cause: `on gamma systemctl stop cairn
      on gamma "exec perl -MIO::Socket -e '\\$port = IO::Socket::INET->new(LocalPort => 7105, Listen => 1, ReuseAddr => 1); sleep'" &
      eventually on gamma 'ss -ltn \\| grep 7105'`,
    run: "failed_start gamma",
    says: /:7105: another process has that port/,
    advises: /`sudo ss .*` names that process; stop it/,
    repair: `kill $(${FOLLOW("ss ")} | grep -oP 'pid=\\K\\d+'); wait $!; ${START}`,
  },
  {
    name: "a low port is put into the settings by hand",
    cause: "echo CAIRN_S3_PORT=443 >> gamma/etc/cairn/env",
    run: "failed_start gamma",
    says: /:443: this user lacks the permission for ports below 1024/,
    advises: /`sudo cairn node install` gives its service that right/,
    repair: FOLLOW("node install"),
    works: "cairn doctor && : < /dev/tcp/10.9.0.23/443",
  },
  {
    name: "root has taken a file of the store",
    from: "minio/minio#9746",
    cause: "on gamma 'systemctl stop cairn; chown root /var/lib/cairn/store/data.mdb'",
    run: "failed_start gamma",
    says: /data\.mdb: permission denied/,
    advises: /`sudo chown -R \d+:\d+ \/var\/lib\/cairn`/,
    repair: `${FOLLOW("chown")}; ${START}`,
  },
  {
    name: "the store's file is gone",
    cause: "on gamma 'systemctl stop cairn; mv /var/lib/cairn/store/data.mdb /var/lib/kept.mdb'",
    run: "failed_start gamma",
    says: /\/store: there is no store/,
    advises: /not mounted, mount that\. If it is lost, move the node's directory aside/,
    repair: `on gamma mv /var/lib/kept.mdb /var/lib/cairn/store/data.mdb; ${START}`,
  },
  {
    name: "root has copied the whole directory",
    from: "minio/minio#9844",
    cause: "on gamma 'systemctl stop cairn; chown -R root: /var/lib/cairn'",
    run: "failed_start gamma",
    says: /cannot be written by user \d+, and belongs to user 0/,
    advises: /`sudo chown -R \d+:\d+ \/var\/lib\/cairn`/,
    repair: `${FOLLOW("chown")}; ${START}`,
  },
  {
    name: "chmod -R 777",
    from: "minio/minio#20810",
    cause: "on gamma 'systemctl stop cairn; chmod -R 777 /var/lib/cairn'",
    run: "failed_start gamma",
    says: /has mode 0777/,
    advises: /`sudo chmod -R go= \/var\/lib\/cairn`/,
    repair: `${FOLLOW("chmod")}; ${START}`,
  },
  {
    name: "root has saved the secret anew",
    from: "bitnami/bitnami-docker-minio#43",
    cause: "on gamma chown root /etc/cairn/secret",
    run: "failed_start gamma",
    says: /\/etc\/cairn\/secret cannot be read: permission denied/,
    advises: /`sudo chown \d+:\d+ \/etc\/cairn\/secret`/,
    repair: `${FOLLOW("chown")}; ${START}`,
  },
  {
    name: "the secret's file is gone",
    cause: "rm gamma/etc/cairn/secret",
    run: "failed_start gamma",
    says: /\/etc\/cairn\/secret cannot be read: no such file/,
    advises: /copy it from another/,
    repair: `cp -p {alpha,gamma}/etc/cairn/secret; ${START}`,
  },
  {
    name: "the file system has become read-only",
    from: "minio/minio#14763",
    cause: "on gamma 'systemctl stop cairn; eventually mount -o remount,ro /var/lib'",
    run: "failed_start gamma",
    says: /the file system is read-only/,
    advises: /mount it read-write/,
    repair: `on gamma mount -o remount,rw /var/lib; ${START}`,
  },
  {
    name: "the temporary directory is mounted noexec",
    cause: "on gamma 'systemctl stop cairn; mount -o remount,noexec /var'",
    run: "failed_start gamma",
    says: /cannot be unpacked into \/var\/cache/,
    advises: /set BUN_TMPDIR to a directory that is writable and not mounted noexec/,
    repair: `on gamma mkdir -m 777 /run/unpacked; echo BUN_TMPDIR=/run/unpacked >> gamma/etc/cairn/env; ${START}`,
    works: "cairn doctor && on gamma mount -o remount,exec /var",
  },
  {
    name: "another program fills the disk",
    cause: `on gamma 'mount -o remount,size=128m /var/lib; cat /dev/zero > /var/lib/other'
      eventually 'cairn status | grep "low on disk"'`,
    run: "cairn doctor",
    says: /node gamma is low on disk space/,
    advises: /enlarge the disk, or free at least/,
    repair: "on gamma 'rm /var/lib/other; mount -o remount,size=8g /var/lib'",
  },
  {
    name: "the disk runs out of inodes",
    cause: `on gamma 'mount -o remount,nr_inodes=300 /var/lib; mkdir /var/lib/other; touch /var/lib/other/{1..300}'
      eventually 'cairn status | grep inodes'`,
    run: "cairn doctor",
    says: /node gamma has \d+ of 300 inodes free/,
    advises: /delete other programs' files there/,
    repair: "on gamma 'rm -r /var/lib/other; mount -o remount,nr_inodes=1m /var/lib'",
  },
  {
    name: "a node may open few files",
    cause: `echo prlimit --nofile=1024 > gamma/wrapper; on gamma systemctl restart cairn; : > gamma/wrapper
      eventually cairn status`,
    run: "cairn doctor",
    says: /gamma: may open only 1024 files/,
    advises: /LimitNOFILE.*restart the node/,
    repair: "on gamma systemctl restart cairn",
  },
  {
    name: "a variable is mistyped",
    from: "k3s-io/k3s#4509",
    cause: "echo CAIRN_S3_DOMIAN=s3.test >> gamma/etc/cairn/env",
    run: "on gamma cairn node install --dry-run",
    says: /CAIRN_S3_DOMIAN has no effect/,
    advises: /did you mean CAIRN_S3_DOMAIN/,
    repair: "sed -i s/DOMIAN/DOMAIN/ gamma/etc/cairn/env; on gamma cairn node install",
    works: "cairn doctor && on gamma grep s3.test /var/lib/cairn/config.toml",
  },
  {
    name: "the node's disk is not mounted",
    from: "minio/minio#10747",
    cause: "on gamma 'systemctl stop cairn; mount -t tmpfs -o mode=755 none /var/lib/cairn'",
    run: "failed_start gamma",
    says: /\/var\/lib\/cairn is empty/,
    advises: /hint: [^`]*if the node's disk belongs there, mount it/,
    repair: `on gamma umount /var/lib/cairn; ${START}`,
  },
  {
    name: "a machine is a clone of another",
    from: "etcd-io/etcd#5244",
    cause: `on gamma 'systemctl stop cairn; mv /var/lib/cairn /var/lib/own'; on beta systemctl stop cairn
      on beta tar -cC /var/lib cairn | on gamma tar -xC /var/lib; on beta systemctl start cairn
      mv gamma/etc/cairn/env env; cp {beta,gamma}/etc/cairn/env; eventually grep '"ready"' beta/log`,
    run: "failed_start gamma",
    says: /beta is already running/,
    advises: /leave the node that runs alone, and move \/var\/lib\/cairn aside/,
    repair: `on gamma mv /var/lib/cairn /var/lib/aside; line=$(advised 'node install'); on gamma "\${line/NAME/gamma}"`,
    works: "cairn doctor && on gamma rm -r /var/lib/{own,aside}",
  },
  {
    name: "a machine is put back to a snapshot",
    from: "etcd-io/etcd#13509",
    cause: `on gamma 'systemctl stop cairn; cp -a /var/lib/cairn /var/lib/old; systemctl start cairn'
      eventually cairn doctor; for n in {1..9}; do ${PUT}; done; on alpha systemctl restart cairn; eventually cairn doctor
      on gamma 'systemctl stop cairn; rm -r /var/lib/cairn; mv /var/lib/old /var/lib/cairn; systemctl start cairn'
      eventually 'cairn status | grep "has no vote"'`,
    run: "cairn doctor",
    says: /gamma: .*has no vote: .*old copy/,
    advises: /stop it, and move its directory aside for good; then run `sudo cairn node install/,
    repair: `on gamma 'systemctl stop cairn; mv /var/lib/cairn /var/lib/aside'; ${FOLLOW("node install")}`,
  },
  {
    name: "a machine is installed anew",
    from: "k3s-io/k3s#12202",
    cause:
      "on gamma 'systemctl stop cairn; rm -r /var/lib/cairn /etc/cairn /etc/systemd/system/cairn.service'",
    run: "cairn doctor",
    says: /gamma: gives no report/,
    advises: /^(?!.*node replace).*if its disk is lost, run `sudo cairn node install --peers/s,
    repair: `${FOLLOW("node install")} < secret`,
    works: "cairn doctor && cairn s3 get docs/large --node gamma | cmp - large",
  },
  {
    name: "the whole cluster is installed anew",
    from: "rancher/rancher#14479",
    cause: `for host in alpha beta gamma; do on $host 'systemctl stop cairn; rm -r /var/lib/cairn /etc/cairn /etc/systemd/system/cairn.service'; done
      on alpha cairn node install --single`,
    run: PUT,
    says: /cannot prove its certificate by this token/,
    advises: /^(?!.*CAIRN_CA).*installed anew.*log in again/s,
    repair: "$(advised login) < alpha/etc/cairn/secret",
    works: PUT,
  },
];

export const MISHAPS: readonly Mishap[] = [...OF_CLIENTS, ...OF_NETWORKS, ...OF_MACHINES];

/** What does not stop a node: how gamma is started, and what must then succeed. */
export const HARMLESS: readonly {
  readonly name: string;
  readonly cause: string;
  readonly works: string;
}[] = [
  {
    name: "IPv6 is turned off after the install",
    cause: "echo no-ipv6 > gamma/wrapper; on gamma systemctl restart cairn; : > gamma/wrapper",
    works: "grep 'IPv6 is turned off' gamma/log && cairn doctor",
  },
  {
    name: "a node and its machine have a proxy in their environment",
    cause:
      "echo HTTPS_PROXY=http://localhost:1 > gamma/variables; on gamma systemctl restart cairn; : > gamma/variables",
    works: `cairn tls ca > ca.pem && curl -sf --cacert ca.pem -H "authorization: Bearer $(< secret)" https://gamma:7102/overview |
      jq -r .state | grep -x healthy && on gamma HTTPS_PROXY=http://localhost:1 cairn doctor`,
  },
];
