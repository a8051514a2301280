/**
 * The experiment `node-install`: `cairn node install` under real systemd, in a Debian guest. The two
 * other nodes of its cluster run outside, in a network namespace that the guest is plugged into.
 */
import { deepEqual, equal, match, notEqual } from "node:assert/strict";
import { BINARY, emptyFolder } from "../../cli/run-cairn.ts";
import { say } from "../../lab/lab.ts";
import { DebianGuest, openGuestNetwork } from "../../volume/debian-guest.ts";

const PEERS = "10.0.2.15,b=10.0.2.2,c=10.0.2.2:8101";
/** The merge's processes would take most of the emulated CPU. */
const FIRST_LINE = `--peers ${PEERS} --no-merge`;
const UNIT = "/etc/systemd/system/cairn.service";
const PID = "systemctl show -P MainPID cairn";

/** The two ways in which the last release's manual sets a service up, with the node's directory. */
const RECIPES = [
  {
    name: "prepared directories",
    dir: "/var/lib/cairn/a",
    script: `cairn node init --dir /var/lib/cairn --hosts guest; chown -R cairn: /var/lib/cairn
cairn node unit --dir /var/lib/cairn/a --user cairn > ${UNIT}`,
  },
  {
    name: "settings",
    dir: "/srv/node",
    script: `useradd --system --user-group keeper; install -d -o keeper /srv/node
printf 'CAIRN_NAME=a\\nCAIRN_PEERS=a=guest\\nCAIRN_NO_MERGE=1\\nCAIRN_SECRET=%s\\n' $(cat /etc/machine-id) > /etc/node.env
cairn node unit --dir /srv/node --user keeper --env-file /etc/node.env > ${UNIT}`,
  },
];

type Installed = { steps: string[]; isServing: boolean; waitsFor: string | null };

async function install(guest: DebianGuest, options = ""): Promise<Installed> {
  const said = await guest.run(`/opt/new node install ${options} --timeout 5m --json`);
  const { steps, isServing, waitsFor } = JSON.parse(said.split("\n").at(-1)!);
  return { steps: steps.map(({ kind }: { kind: string }) => kind), isServing, waitsFor };
}

const serving = (...steps: string[]): Installed => ({ steps, isServing: true, waitsFor: null });
const kv = (words: string, dir = "/var/lib/cairn"): string =>
  `cairn kv ${words} --cluster ${dir} --timeout 2m`;

async function mustChangeNothing(guest: DebianGuest, options: string): Promise<void> {
  const before = await guest.run(PID);
  deepEqual((await install(guest, options)).steps, []);
  equal(await guest.run(PID), before);
}

async function found(guest: DebianGuest, startOthers: (secret: string) => void): Promise<void> {
  const { waitsFor } = await install(guest, FIRST_LINE);
  match(waitsFor ?? "", /needs every node/);
  equal(await guest.run(`stat -c %U /proc/$(${PID})/status`), "cairn");
  await guest.run("! grep -qsf /etc/cairn/secret /proc/[0-9]*/cmdline /proc/[0-9]*/environ");
  await mustChangeNothing(guest, FIRST_LINE);
  say(`the first install waits (${waitsFor}), and the second changed nothing`);
  startOthers(await guest.run("cat /etc/cairn/secret"));
  await guest.until("cairn node probe");
  await guest.run(kv("put motd hello"));
  await mustChangeNothing(guest, FIRST_LINE);
  await guest.run("! journalctl | grep -qf /etc/cairn/secret");
  say("the cluster serves");
}

async function change(guest: DebianGuest): Promise<void> {
  deepEqual(await install(guest, "--s3-domain s3.test"), serving("drain", "write", "restart"));
  await guest.run("grep -q s3.test /var/lib/cairn/config.toml");
  // The install script replaces the binary in this way, and so does an install that is interrupted.
  await guest.run("install /opt/new /usr/local/bin/cairn");
  deepEqual(await install(guest), serving("drain", "restart"));
  say("a new setting and a new binary each led to a drain and a restart");
  await guest.shutDown();
  await guest.boot();
  await guest.until("cairn node probe");
  equal(await guest.run(kv("get motd")), "hello");
  await mustChangeNothing(guest, "");
  say("the node came back after a reboot");
}

async function remove(guest: DebianGuest): Promise<void> {
  await guest.run("cairn node uninstall; cairn node uninstall");
  await guest.run('! grep -qs "^Uid:.$(id -u cairn)" /proc/[0-9]*/status');
  equal(await guest.run("find /etc/systemd -name cairn.service"), "");
  deepEqual(await install(guest), serving("write", "daemon-reload", "enable", "restart"));
  equal(await guest.run(kv("get motd")), "hello");
  say("the service was removed, and came back with its data");
}

async function upgrade(guest: DebianGuest, recipe: (typeof RECIPES)[number]): Promise<void> {
  const { dir } = recipe;
  await guest.run(`/opt/new node uninstall; rm -rf /var/lib/cairn /etc/cairn
install /opt/old /usr/local/bin/cairn
${recipe.script}
systemctl daemon-reload; systemctl enable --now cairn`);
  await guest.run(kv("put motd old", dir));
  const settings = `cat ${dir}/config.toml; grep -E '^(User|Exec|Environment)' ${UNIT}`;
  const before = [await guest.run(settings), await guest.run(PID)];
  deepEqual(await install(guest), serving("binary", "restart"));
  equal(await guest.run(settings), before[0]);
  notEqual(await guest.run(PID), before[1]);
  await guest.run(`cmp /opt/new /proc/$(${PID})/exe; [ ! -e /etc/cairn ]`);
  equal(await guest.run(kv("get motd", dir)), "old");
  await mustChangeNothing(guest, "");
  say(`the last release's service from ${recipe.name} was upgraded, and kept its settings`);
}

export async function runInstall(earlier: string, root: string | undefined): Promise<string[]> {
  await using folder = await emptyFolder();
  await using network = new AsyncDisposableStack();
  const enter = await openGuestNetwork(network);
  await using others = new AsyncDisposableStack();
  const startOthers = (CAIRN_SECRET: string): void => {
    for (const name of ["b", "c"]) {
      const own = `--name ${name} --dir ${name} --peers ${PEERS} --tls auto`.split(" ");
      const options = {
        cwd: folder.path,
        env: { ...process.env, CAIRN_SECRET },
        stdout: "ignore",
        stderr: "ignore",
      } as const;
      others.use(Bun.spawn([...enter, BINARY, "node", "run", "--no-merge", ...own], options));
    }
  };
  await using guest = new DebianGuest(folder.path, root, enter);
  await guest.install({ "opt/new": BINARY, "opt/old": earlier });
  await guest.boot();
  await guest.run("printf '127.0.0.1 localhost\\n127.0.1.1 guest\\n' > /etc/hosts");
  await found(guest, startOthers);
  await change(guest);
  await remove(guest);
  await others.disposeAsync();
  for (const recipe of RECIPES) await upgrade(guest, recipe);
  return ["the service was installed, changed, rebooted, removed and upgraded, and lost no key"];
}
