/**
 * `router-run.ts CHECKER`, in a lab: under load, a router forgets the connections between the nodes and
 * those of `volume attach`. Every service must soon serve again, through every node.
 */
import { resolve } from "node:path";
import { CheckedLoad } from "./checked-load.ts";
import { attachAt, VOLUME_BYTES, volumeClient } from "./clients/volume.ts";
import { lab, must, NODES, say } from "./lab.ts";

const PAUSE_MS = 500;
const RECOVERY_MS = 30_000;
/** The load is watched for longer, so that a link which fails late is seen. */
const WATCH_MS = 45_000;

const [checker = ""] = process.argv.slice(2);

/** One attachment may move to any node. The other has a single address, which it must dial again. */
const ATTACHMENTS = {
  a: { name: "attach-any", words: [] },
  b: { name: "attach-one", words: ["--nodes", `nbds://${lab.address("b", "nbd")}`] },
} as const;
const socketOf = (name: string): string => resolve(`${name}.sock`);

const children: Bun.Subprocess[] = [];
for (const { name, words } of Object.values(ATTACHMENTS)) {
  await must("cairn", "volume", "create", name, "--size", String(VOLUME_BYTES), "--exclusive");
  const command = [
    "cairn",
    "volume",
    "attach",
    name,
    ...words,
    "--socket",
    socketOf(name),
    "--json",
  ];
  const child = Bun.spawn(command, { stderr: Bun.file(`machines/${name}.log`) });
  await child.stdout.getReader().read();
  children.push(child);
}
const load = await CheckedLoad.start(PAUSE_MS, (via, history) => {
  if (via === "c") return {};
  const { name } = ATTACHMENTS[via];
  return { [name]: volumeClient(via, history, name, () => attachAt(socketOf(name))) };
});

for (const isForAll of [true, false]) {
  await load.mustServe(NODES);
  await lab.healthy();
  const struck = isForAll ? NODES : [await lab.leader()];
  const startMs = performance.now();
  await lab.forget(
    struck,
    children.map(({ pid }) => pid),
  );
  await Bun.sleep(WATCH_MS);
  await load.mustServe(NODES);
  const recoveries = load.recoveriesMs(startMs);
  const times = recoveries.map(([service, ms]) => `${service} ${(ms / 1_000).toFixed(1)} s`);
  say(`the router of ${struck} has forgotten; served again after: ${times.join(", ")}`);
  if (recoveries.some(([, ms]) => ms > RECOVERY_MS))
    throw new Error(`a service took over ${RECOVERY_MS} ms: ${load.report(NODES)}`);
}
say(await load.finish(checker));
for (const child of children) child.kill();
