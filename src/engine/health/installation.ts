/**
 * What an operator does to a node, in the way in which its cluster was installed. Pure.
 */
import type { NodeStatus } from "../admin/answers.ts";
import { shellQuote } from "../base/text.ts";

export type Installation = NonNullable<NodeStatus["installation"]>;

/** A node that is down cannot say how it was installed, so it is taken to be like the others. */
export const installationAmong = (
  nodes: readonly { readonly status: NodeStatus | null }[],
): Installation | undefined =>
  nodes.find(({ status }) => status?.installation !== undefined)?.status?.installation;

export function startAdvice(id: string, installation: Installation | undefined): string {
  if (installation?.way === "systemd")
    return "run `sudo systemctl start cairn` on its machine; `journalctl -u cairn` there says why it stopped";
  if (installation?.way === "kubernetes")
    return `\`kubectl describe pod ${shellQuote(id)}\` and \`kubectl logs ${shellQuote(id)}\` say why its pod does not serve`;
  if (installation?.way === "container")
    return "start its container, whose log says why it stopped";
  return installation?.peers
    ? "start it with the same line as before"
    : "start it with `cairn node run --dir DIR`";
}

/** How a member whose disk is lost comes back. One that starts from settings needs no command elsewhere. */
export function replaceAdvice(id: string, installation: Installation | undefined): string {
  if (!installation?.peers) return `run \`cairn node replace ${id}\``;
  if (installation.way === "systemd")
    return `run \`sudo cairn node install --peers ${shellQuote(installation.peers)} --name ${id}\` on its machine, with any other options of its first install`;
  if (installation.way === "kubernetes")
    return "delete its volume claim and its pod, and first the Node of a dead machine (docs/reference/chart.md)";
  return installation.way === "container"
    ? "start its container on an empty volume, with the same settings"
    : "start it with the same --peers on an empty directory";
}

/**
 * Begins the advice for a node that is listed, but is no member. A recovery and half of a removal both leave
 * that state. After a recovery, its disk may have the only copy of some data.
 */
export const leftOutAdvice = (id: string): string =>
  `if the cluster was recovered without it, stop it and run \`cairn node rejoin DIR\` on its machine, which keeps its data; if \`cairn node remove ${shellQuote(id)}\` was interrupted, run it again; otherwise `;

/** The fix for a node whose disk may not vote, as after it was put back to an older copy, or left out of a recovery. */
export function votelessAdvice(id: string, { installation, paxos }: NodeStatus): string {
  const usual = installation?.peers
    ? `stop it, and move its directory aside for good; then ${replaceAdvice(id, installation)}`
    : 'see "Recovery" in docs/operations.md';
  return (paxos?.isMember === false ? leftOutAdvice(id) : "") + usual;
}

/** How the cluster learns that a member has a new address. `host` is where the others look for it. */
export function moveAdvice(
  id: string,
  host: string,
  installation: Installation | undefined,
): string {
  // Nodes look a name up for each connection, so that way needs no restart.
  if (!/^[\d.]+$|:/.test(host))
    return `make the name ${host} lead there on every machine, in DNS or /etc/hosts`;
  if (!installation?.peers)
    return `correct the [[member]] ${id} in every node's config.toml, and restart them`;
  const peers = installation.peers
    .split(",")
    .map((each) => (each.startsWith(`${id}=`) ? `${id}=ADDRESS` : each));
  const option = `--peers ${shellQuote(peers.join())}`;
  // With this member missing, no other node could be drained.
  const step =
    installation.way === "systemd"
      ? `run \`sudo systemctl stop cairn; sudo cairn node install ${option}\` on each machine`
      : `restart each node with ${option}`;
  return `${step} in turn, beginning with that one (the cluster may pause for a moment)`;
}
