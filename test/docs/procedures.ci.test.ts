/**
 * Runs the manual's procedures as they are printed, one after the other, on a cluster from the README's
 * four lines. The machines are those of test/mishaps. `EARLIER=BINARY` installs that release first.
 */
import { beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { ROOT } from "../../scripts/docs/pages.ts";
import { shellQuote } from "../../src/engine/base/text.ts";
import { BINARY } from "../cli/run-cairn.ts";
import { canRun, printedIn, runOnMachines, TOOLS } from "./on-machines.ts";

const MAJORITY = "A majority is lost";

/** The manual's example has four machines, of which two survive. Of these three, only the first does. */
const withOneSurvivor = (printed: string): string =>
  printed
    .replaceAll(/^typed beta .*\n| --survivors beta|,delta/gm, "")
    .replaceAll("typed delta", "typed beta");

const TARGETS_UP = `curl -s 127.0.0.1:9090/api/v1/targets | jq '[.data.activeTargets[] | select(.health == "up")] | length' | grep -x 6`;

const NEW_KEY = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365";
const CERTIFY = `mkdir trust; ${NEW_KEY} -subj /CN=ours -keyout ca-key.pem -out trust/ca-cert.pem
for host in alpha beta gamma; do
  ${NEW_KEY} -CA trust/ca-cert.pem -CAkey ca-key.pem -subj /CN=$host -addext basicConstraints=CA:FALSE \\
    -addext subjectAltName=DNS:$host -keyout $host/tls.key -out $host/tls.crt
done
# With only the new authority, the first node would lose sight of the others, so it is left as it is.
on alpha 'cp alpha/tls.* trust/ca-cert.pem /var/lib && chown cairn /var/lib/tls.*'
if on alpha cairn node install --tls-cert /var/lib/tls.crt --tls-key /var/lib/tls.key \\
  --tls-ca /var/lib/ca-cert.pem --timeout 3s 2> said; then exit 1; fi
grep 'nothing has changed' said; grep 'also a former one' said`;

/** Each procedure: its name, what happens before it, its page and heading, and what must hold afterwards. */
const PROCEDURES: readonly (readonly [string, string, string, string, string])[] = [
  [
    "the README's four lines give a cluster",
    "",
    "README.md",
    "On three machines",
    `eventually cairn status; cairn kv put motd hello; head -c 300000 /dev/urandom > big
    cairn s3 bucket create docs; cairn s3 put big docs/big; echo first | cairn log add - --wait signed`,
  ],
  [
    "an upgrade restarts every node with the new binary",
    // A further byte makes the same build a new binary.
    `rm cairn bin/cairn; cp ${shellQuote(BINARY)} cairn; printf '\\0' >> cairn; ln cairn bin/cairn`,
    "docs/operations.md",
    "Upgrade",
    "has_data; for host in alpha beta gamma; do cmp cairn $host/bin/cairn; done",
  ],
  [
    "Prometheus scrapes every node",
    `cp ${shellQuote(join(ROOT, "docs/alerts.yml"))} .`,
    "docs/operations.md",
    "Monitoring",
    `echo 'global: { scrape_interval: 1s }' >> prometheus.yml
    prometheus --config.file prometheus.yml --web.listen-address 127.0.0.1:9090 --storage.tsdb.path metrics &
    eventually ${shellQuote(TARGETS_UP)}; kill $!`,
  ],
  [
    "the admin token changes",
    "",
    "docs/security.md",
    "Change a token",
    `for host in alpha beta gamma; do
      curl -s --cacert cairn-ca.pem --oauth2-bearer "$(< secret)" https://$host:7102/status | grep NOT_ALLOWED
    done
    cp new-secret secret; has_data`,
  ],
  ["a node restarts after a drain", "", "docs/operations.md", "Restart a node", "has_data"],
  [
    "a lost node is replaced",
    "lose gamma",
    "docs/operations.md",
    "Replace a lost node",
    "has_data",
  ],
  [
    "one survivor goes on, and the others return",
    "cairn log checkpoint > checkpoint; cairn backup create --init /mnt/backup; lose beta gamma",
    "docs/operations.md",
    MAJORITY,
    "has_data; grep -q '^  for beta: run .sudo cairn node install' output",
  ],
  [
    "a backup is restored on empty machines, whose nodes can be replaced in turn",
    "cairn log checkpoint > checkpoint; lose alpha beta gamma",
    "docs/backup.md",
    "Restore a cluster",
    `has_data; on beta grep User=cairn /etc/systemd/system/cairn.service
    on beta 'systemctl stop cairn; rm -r /var/lib/cairn; cairn node install'; has_data`,
  ],
  [
    "the nodes change to certificates of another authority, one at a time",
    CERTIFY,
    "docs/reference/by-hand.md",
    "Change to certificates of your own",
    `has_data; for host in alpha beta gamma; do
      curl -fsS --cacert trust/ca-cert.pem https://$host:7102/livez; on $host cairn status
    done`,
  ],
];

describe.skipIf(!canRun)(`the manual's procedures (needs root, ${TOOLS.join(", ")})`, () => {
  let records: string[][];
  beforeAll(async () => {
    const scripts = PROCEDURES.map(([, before, path, heading, after]) => {
      const printed = printedIn(path, heading);
      expect(printed).not.toBe("");
      return [before, heading === MAJORITY ? withOneSurvivor(printed) : printed, after].join("\n");
    });
    records = await runOnMachines(scripts);
  }, 1_500_000);

  for (const [at, [name]] of PROCEDURES.entries())
    test(name, () => {
      const [status, output = "an earlier procedure has failed"] = records[at] ?? [];
      const lastLines = output.split("\n").slice(-12).join("\n");
      expect(status, `${lastLines}\n\nThe whole output:\n${output}`).toBe("0");
    });
});
