/**
 * What each key of a `world` line or of `knob` sets.
 */

export const SETTINGS: Readonly<Record<string, string>> = {
  nodes: "`nodes` is the number of a world's nodes, which are named a, b, c and so on.",
  spares: "`spares` is the number of further nodes that are not members yet.",
  seed: "`seed` decides a world's keys, its delays and the order of simultaneous events.",
  zones:
    "`zones` names one zone for each node in order, over which chunks and mirrors spread, and after `auto on` the log too.",
  from: "In `world founding`, `from` says whether the disks start empty or as prepared directories.",
  memory: "`memory` is the most that the nodes of a real cluster's world may write.",
  last: "In a `world` line, `last` is the version of the store at which the world begins.",
  keep: "In a `world` line, `keep` is the number of versions that a trim leaves.",
  laggard: "`laggard=c(12)` begins the world with c down and its store at version 12.",
  "trim-wait":
    "`trim-wait` is how long a new leader waits before it trims, so that holds can be requested again.",
  "collect-wait": "`collect-wait` is how long an election's winner waits for promises.",
  profile:
    "`profile` selects the store sync: `default` is Cairn's, `seed` is the original design with one chunk at a time, and `none` turns it off.",
  "chunk-keys": "`chunk-keys` is the most keys that one chunk of a store sync has.",
  mode: "`mode` says whether a store sync copies all rows (`full`) or only those that differ (`delta`).",
  storage: "`storage` names the nodes that accept new log entries and give receipts.",
  primary: "`primary` names the node that orders and signs the log.",
  secondaries: "`secondaries` names the nodes that verify a copy of the log before it is signed.",
  frontends: "`frontends` names the nodes that serve the log to readers.",
  backupquorum:
    "`backupquorum` is how many secondaries must verify an entry before it is signed, and `knob quorum=N` changes it.",
  quorum:
    "In a world with the log, `quorum` is short for `backupquorum`, the number of secondaries that must verify an entry before it is signed.",
  storagequorum:
    "`storagequorum` is how many storage nodes must have an entry before it gets a receipt.",
  size: "In a `world` line, `size` is the number of entries with which the log begins.",
  cosign:
    "`cosign=require` publishes only checkpoints that `backupquorum` secondaries have cosigned, while `prefer` waits just briefly for them.",
  failover:
    "`failover=auto` lets a secondary take over from a silent primary, once `auto on` is typed.",
  large: "`large` starts the log in format 2, where an add of so many entries is one unit.",
  init: "`init=no` leaves the log's first checkpoint to `log init`.",
  witnesses: "`witnesses` is the number of outside witnesses, which are named w1, w2 and so on.",
  needed: "`needed` is how many witnesses must cosign a checkpoint before it is published.",
  promise:
    "In `knob`, `promise` is the time in milliseconds within which a receipt promises inclusion.",
  epoch: "In `knob`, `epoch` sets the term of the primary in which a node believes.",
  volume: "In a `world` line, `volume` gives the name and size of the first volume, or is `none`.",
  mirrors: "`mirrors` sets how many nodes keep a copy of a volume.",
  "write-quorum":
    "`write-quorum` is how many mirrors must sync a write before a flush is answered.",
  answer:
    "`answer` says when a write is answered: once the owner has it (`window`), or once a write quorum has written it (`applied`) or synced it (`durable`).",
  window:
    "In a `world` line, `window` limits the owner's memory for writes that some mirror has not acknowledged.",
  gateway:
    "`gateway=slaves-only` makes the leader close its S3 port, while with `all` every node serves.",
  "gone-after":
    "`gone-after` is how long a node may be down before its chunks are copied elsewhere.",
  kept: "`kept` is the most changes that the feed keeps for a subscriber that is behind.",
  inline:
    "`inline` is the size up to which an object is stored with its metadata, and not in a chunk.",
};
