/** `cairn repl --live` on three real nodes: in a pipe, and on a pseudo-terminal. */
import { expect, test } from "bun:test";
import { writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { cairn, emptyFolder, shell } from "../cli/run-cairn.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { openScreen } from "./screen.ts";

const live = liveCluster(90_000);
const cluster = (): string => dirname(live.node(0).dir);

test("in a pipe, it runs the commands of every service and refuses faults", async () => {
  const steps: [string, string][] = [
    ["status", "SERVICE"],
    ["kv put motd 'a=b c'; kv get motd # a comment", "a=b c"],
    ["kv put motd <script.txt", "< needs a shell"],
    ["kv get motd", "a=b c"],
    ["log add script.txt", '"receipt"'],
    ["log status", "primary a"],
    ["volume list", "MIRRORS"],
    ["s3 bucket create docs", "created docs"],
    ["s3 put - docs/x", "stdin holds the commands"],
    ["trace b --limit 1", "tracing b"],
    ["kv watch --timeout 1s; help kv put", "Usage: kv put"],
    ["crash a", "crash needs a simulated world"],
    ["sync spoil a motd", "sync spoil needs a simulated world"],
    ["cairn kv put lock held --if-absent; kv get lock", "held"],
    ["version", "cairn"],
    ["cairn kv status", "leading"],
    ["repl", "this is the REPL already"],
    ["--yes node run", "node run does not run at this prompt"],
    ["kv get absent", "error[NOT_FOUND]"],
  ];
  await using folder = await emptyFolder();
  await writeFile(join(folder.path, "script.txt"), steps.map(([line]) => line).join("\n\n"));
  const { stdout, status } = await shell(
    `cairn repl --live --timeout 30s --cluster ${cluster()} < script.txt`,
    {
      folder: folder.path,
    },
  );
  expect(parseScenario(stdout).map(({ answer }) => answer.join("\n"))).toEqual(
    steps.map(([, wanted]) => expect.stringContaining(wanted)),
  );
  expect(status).toBe(3);
}, 120_000);

test("on a terminal: completion, history, a confirmation, and Ctrl-C ends only the command", async () => {
  await using screen = await openScreen(["repl", "--live", "--cluster", cluster()]);
  await screen.type("", "real data", "live> ");
  await screen.type("kv pu\t", "kv put ");
  await screen.type("colour green\r", "\n", "live> ");
  await screen.type("trace; kv put colour red\r", "paxos.lease");
  await screen.type("\x03", "live> ");
  await screen.type("kv get colour\r", "\ngreen", "live> ");
  await screen.type("\x1b[A\r", "\ngreen", "live> ");
  await screen.type("volume create scratch --size 1M\r", "created scratch", "live> ");
  await screen.type("volume delete scratch\r", "Continue?");
  await screen.type("y", "deleted scratch", "live> ");
  await screen.type("kv get colour\rexit\r", "\ngreen");
  expect(await screen.exited).toBe(0);
}, 120_000);

test("it takes no fixture, and needs a cluster", async () => {
  expect((await cairn(["repl", "--live", "paxos-three", "--cluster", cluster()])).status).toBe(2);
  await using folder = await emptyFolder();
  expect((await cairn(["repl", "--live", "--cluster", folder.path])).status).toBe(3);
});
