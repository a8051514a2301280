/**
 * Says what a timer is for. Its own name is short, and may hold the number of a core's part, the ID of
 * a transfer or a counter, as in `1.y.21cebc39bf85b165.expire`.
 */

/** The purposes of timers, by their names without those numbers. */
const PURPOSES: ReadonlyMap<string, string> = new Map(
  Object.entries({
    elect: "call an election if no leader is heard",
    renew: "renew the followers' leases",
    collect: "give up waiting for promises",
    apply: "write the chosen versions to the store",
    tell: "tell the followers what is chosen",
    sweep: "fail the requests that have waited too long",
    gather: "propose the writes that have gathered",
    fetch: "ask again for missing versions",
    handover: "give up the handover",
    "x.probe": "decide from the answers to the probe",
    "x.retry": "try the sync again",
    "x.patience": "give up on a silent provider",
    "x.pause": "end a pause that the operator has forgotten",
    "x.keep": "tell the provider that it is still here",
    "x.scan": "hash more of the copy",
    "x.walk": "compare more of the two stores",
    "x.ask": "ask again for a range of rows",
    "y.hold": "ask the leader again not to trim",
    "y.renew": "renew the hold on trimming",
    "y.expire": "discard the sync of a silent requester",
    "y.stall": "resend a chunk that has no ack",
    "y.pack": "pack the next chunk",
    "y.tree": "hash more of the snapshot",
    "y.scan": "hash more of the snapshot",
    "y.drain": "end the sync, and let trimming resume",
    h: "resume trimming unless the hold is renewed",
    ask: "give up waiting for the storage node's list",
    peer: "give up waiting for a secondary",
    pull: "give up waiting for entries",
    put: "give up waiting for another storage node's copy",
    swap: "give up waiting for the register",
    cosign: "stop waiting for cosignatures",
    publish: "stop waiting for the frontends",
    "host.ask": "pass a request to its own Paxos",
    "host.answer": "take an answer from its own Paxos",
    "host.local": "take a message from itself",
    "host.lane": "take a call from its other thread",
    "host.send": "send what is queued",
    "host.timeout": "give up waiting for an answer",
    "host.tick": "check leases and resends",
    "host.catalog": "look for new volumes",
    "host.periodic-dedication": "close the S3 port if it leads, or else open it",
    "host.periodic-ping-down": "ping the chunk stores that are down",
    "host.periodic-ping-all": "ping all chunk stores",
    "host.periodic-repair": "repair chunks, and mark those to convert",
    "host.periodic-refill": "look for files that its disks lack",
    "host.periodic-rearrange": "convert and rebalance chunks",
    "host.periodic-floor": "turn the chunks of failed uploads into garbage",
    "host.periodic-gc": "collect garbage if that is due",
    "host.periodic-expiry": "expire objects and uploads",
    "host.periodic-scrub": "scrub its chunks if that is due",
    "host.periodic-feed": "deliver changes to subscribers",
    "host.periodic-audit-relay": "add the records of audited buckets to the log",
    "host.periodic-audit-adopt": "record the older objects of audited buckets",
    "host.buffer": "write a buffer that has not filled",
    "host.read": "a read from the disk ends",
    "host.write": "a write to the page cache ends",
    "host.fsync": "an fsync ends",
    "host.syncfs": "a sync of the file system ends",
    "host.rename": "a rename ends",
    "host.remove": "a file's removal ends",
    "host.allocate": "an allocation of disk space ends",
  }),
);

export function purposeOfTimer(timer: string): string | null {
  const plain = timer
    .replace(/^\d\./, "")
    .replace(/^(?:volume|table|repair|join)\.([\w-]+)\.\d+$/, "host.$1")
    .replace(/^(y|h|peer|pull|put)\.[^.]+/, "$1");
  return PURPOSES.get(plain) ?? null;
}
