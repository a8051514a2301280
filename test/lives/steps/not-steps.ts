/** The commands that no life types, each with the reason. Every other command is a step. */

const list = (names: string): string[] => names.trim().split(/,\s+/);

export const NOT_STEPS: Readonly<Record<string, readonly string[]>> = {
  "It only reads.": list(`
    login list, whoami, env, status, df, doctor, node list, node probe, node unit, backup list, log proof,
    log verify, log tail, log diff, log checkpoint, log sigstore, log status, merge explain, kv get, kv list,
    kv watch, kv export, kv status, debug sync status, debug sync explain, debug sync trace, debug waiting,
    token list, s3 bucket list, s3 list, s3 du, s3 get, s3 cat, s3 head, s3 presign, s3 access, s3 proof,
    s3 verify, s3 audit, s3 history, s3 key list, s3 user list, s3 group list, s3 policy list, s3 policy show,
    s3 issuer list, s3 role list, s3 status, debug store get, debug store list, debug store dump,
    debug store check, debug store digest, debug store diff, volume list, volume status, volume snapshot list,
    debug volume diff, debug volume txns, config show, tls ca, debug capture, capture-part, explain,
    completion, man, version, complete, secret show`),
  "It acts only on a simulated cluster, or on one that it makes and deletes itself.": list(`
    demo, tour, repl, rehearse, debug sim run, debug sim grid, debug bench merge, debug bench kv,
    debug bench sync, debug bench volume, debug bench s3`),
  "It changes only the saved logins of the machine that runs it.": list(
    "login, login use, login delete",
  ),
  "It needs systemd. The mishaps and the experiment `node-install` run it.": list(
    "node install, node uninstall",
  ),
  "It only writes systemd units around `backup create`, `drill` and `prune`, which are steps.": [
    "backup schedule",
  ],
  "It runs the copier of `s3 cp` and `s3 sync`, which are steps.": list(
    "s3 put, s3 pipe, s3 mirror",
  ),
  "A node's merge loop runs it. By hand it needs a node that was started without that loop.": list(`
    merge fetch, merge queue, merge backup, merge dist, merge run`),
  "It repairs a log after a loss that no status calls survivable, which a life never causes.":
    list(`
    merge give-up, merge unlatch`),
  "It needs a kubelet. The container lab runs it.": list("csi controller, csi node, csi transfer"),
  "It only explains that `backup create --init` begins a repository.": ["backup init"],
  "It serves other people's logs, and is no part of a cluster.": ["witness run"],
  "Gap: a life has no identity provider.": list(`
    s3 issuer create, s3 issuer update, s3 issuer revoke, s3 issuer delete, s3 role create, s3 role update,
    s3 role delete`),
  "Gap: a life's clients hold no volume and no lock from one step to the next.": list(`
    volume attach, volume detach, volume assign, lock`),
  "Gap: a life has no webhook, and never gives a watched copy up.": list("s3 skip, s3 unwatch"),
  "Gap: a life restores no log from a published copy.": ["log publish"],
  "Gap: no step copies a store while its node is stopped.": ["debug sync offline"],
};
