/**
 * In a lab whose NBD ports require client certificates: PostgreSQL commits through `volume attach`, on
 * members and on the workstation, while an operator restarts each node, replaces one, and changes the
 * certificate authority. The machines share a kernel, so only `attach` itself runs on a member.
 */
import { equal } from "node:assert/strict";
import { resolve } from "node:path";
import { Database } from "../volume/database.ts";
import { HOSTS, type LabNode, lab, must, NODES, say, variable } from "./lab.ts";

const PAUSE_MS = 50;
const NEW_KEY = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365";
const CERTIFICATE = [
  `CAIRN_CERT=${resolve("client/tls.crt")}`,
  `CAIRN_KEY=${resolve("client/tls.key")}`,
];
const ACCESS = ["CAIRN_CLUSTER", "CAIRN_TOKEN", "CAIRN_CA"].map(
  (name) => `${name}=${variable(name)}`,
);

const shell = (script: string): Promise<string> => must("bash", "-ec", script);

/** Each volume is named after the way in which it is attached. The workstation runs what its unit would. */
const COMMANDS: Record<string, () => Promise<string[]>> = {
  member: async () =>
    lab.on("c", "env", ...ACCESS, ...CERTIFICATE, "cairn", "volume", "attach", "member"),
  directory: async () =>
    lab.on("b", "cairn", "volume", "attach", "directory", "--cluster", "/var/lib/cairn/b"),
  async workstation() {
    const units = await must(
      "env",
      ...CERTIFICATE,
      "cairn",
      "volume",
      "attach",
      "workstation",
      "--units",
      "/srv",
    );
    const words = /^ExecStart=:(.*)/m.exec(units)![1]!.replaceAll('"', "").split(" ");
    return ["env", "-u", "CAIRN_TOKEN", "-u", "CAIRN_CLUSTER", ...CERTIFICATE, ...words];
  },
};

async function attach(name: string): Promise<{ child: Bun.Subprocess; uri: string }> {
  const command = [...(await COMMANDS[name]!()), "--socket", resolve(`${name}.sock`), "--json"];
  const child = Bun.spawn(command, { stderr: Bun.file(`machines/attach-${name}.log`) });
  const { value } = await child.stdout.getReader().read();
  const { uri, error } = JSON.parse(new TextDecoder().decode(value));
  if (error !== undefined) throw new Error(`${name}: ${error.message}`);
  return { child, uri };
}

const certify = (host: string, dir: string): Promise<string> =>
  shell(`mkdir -p ${dir}; ${NEW_KEY} -CA authority.pem -CAkey ca-key.pem -subj /CN=${host} \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:${host},IP:127.0.0.1 \
    -keyout ${dir}/tls.key -out ${dir}/tls.crt`);

/** Copies files of the working directory into the node's. */
const send = (id: LabNode, files: string): Promise<string> =>
  shell(
    `tar -c ${files} | ssh ${HOSTS[id]} 'setpriv --reuid cairn tar -C /var/lib/cairn/${id} -x'`,
  );

async function trust(authorities: string): Promise<void> {
  await shell(`cat ${authorities} > ca.crt; cp ca.crt "$CAIRN_CA"`);
  for (const id of NODES) await send(id, "ca.crt");
}

async function renew(id: LabNode): Promise<void> {
  await certify(HOSTS[id], ".");
  await send(id, "tls.key tls.crt");
}

const databases = new Map(Object.keys(COMMANDS).map((name) => [name, new Database()]));

async function mustCommit(when: string): Promise<void> {
  const longest = [...databases].map(async ([name, database]) => {
    await database.advance().catch((cause: unknown) => {
      // Errors of the clean-up would hide this one.
      say(`${name} does not commit ${when}: ${cause}`);
      throw cause;
    });
    const ms = Math.round(database.longestCommitMs);
    database.longestCommitMs = 0;
    return `${name} ${ms} ms`;
  });
  say(`${when}, the longest commits: ${(await Promise.all(longest)).join(", ")}`);
}

async function restartEach(how: "stop" | "kill"): Promise<void> {
  for (const id of NODES) {
    await lab[how](id);
    await mustCommit(`after a ${how} of ${id}`);
    await lab.start(id);
    await lab.healthy();
  }
}

/** "Replace a lost node" in docs/operations.md. */
async function replaceNode(): Promise<void> {
  await lab.kill("c");
  await shell("ssh gamma rm -r /var/lib/cairn/c");
  await mustCommit("after the loss of c");
  await shell(`ssh alpha cairn node replace c --cluster /var/lib/cairn/a --dir /var/lib/cairn/c --yes --timeout 2m
    ssh alpha tar -C /var/lib/cairn -c c --remove-files |
      ssh gamma 'tar -C /var/lib/cairn -x && chown -R cairn: /var/lib/cairn'`);
  await trust("authority.pem");
  await renew("c");
  await lab.start("c");
  await lab.healthy();
  await mustCommit("after c was replaced");
}

/** "Client certificates" in docs/security.md. The same authority signs the nodes' certificates. */
async function changeAuthority(): Promise<void> {
  await shell(`mv authority.pem old.pem
    ${NEW_KEY} -subj '/CN=New CA' -addext keyUsage=critical,keyCertSign -keyout ca-key.pem -out authority.pem`);
  await trust("old.pem authority.pem");
  await mustCommit("with both authorities");
  for (const id of NODES) await renew(id);
  await certify("client", "client");
  await mustCommit("with new certificates");
  await trust("authority.pem");
  await lab.healthy();
}

await shell('cp "$CAIRN_CA" authority.pem');
await certify("client", "client");
await using undo = new AsyncDisposableStack();
const children = new Map<string, Bun.Subprocess>();
for (const [name, database] of databases) {
  undo.use(database);
  await must("cairn", "volume", "create", name, "--size", "1G", "--exclusive");
  const { child, uri } = await attach(name);
  children.set(name, child);
  // After a failure, requests that hang would keep the file system mounted.
  undo.defer(() => child.kill("SIGKILL"));
  await database.create(uri, PAUSE_MS);
}
await mustCommit("at the start");
await restartEach("stop");
await replaceNode();
await changeAuthority();
await restartEach("kill");
for (const database of databases.values()) await database.stop();
for (const [name, database] of databases) {
  children.get(name)?.kill();
  equal(await children.get(name)?.exited, 143);
  const { child, uri } = await attach(name);
  undo.use(child);
  await database.check(uri);
  await must("cairn", "volume", "verify", name, "--deep", "--timeout", "5m");
  say(`${name}: all ${database.committed.length} commits are there, and e2fsck -fn is clean`);
}
