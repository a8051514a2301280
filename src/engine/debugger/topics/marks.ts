/**
 * What each mark of a simulated world means. `test/repl/breaks.test.ts` compares the names with
 * the sources.
 */

export const MARKS: Readonly<Record<string, string>> = {
  "backup.copy-damaged":
    "A secondary has reported damage in its log, so its position goes back to 0.",
  "backup.head-refused": "A secondary refuses to cosign a checkpoint.",
  "backup.position": "A secondary has verified the primary's root, so its position file advances.",
  "backup.position-caught-up":
    "A secondary has verified more than its position file said, so the file is raised.",
  "backup.position-lowered":
    "A secondary has verified less than its position file said, so the file is lowered.",

  "copy.asked-again":
    "The sender asks again how far a copy is, after silence, a gap or a busy receiver.",
  "copy.entries-again":
    "A copy of the log lacks entries or has damaged ones, and asks for them again.",
  "copy.fenced": "A copy of the log refuses a request that does not fit its log, epoch or primary.",
  "copy.fork": "A copy of the log was sent an order that contradicts what it has verified.",
  "copy.full": "A copy of the log refuses entries because its disk is full.",
  "copy.index-anew": "A copy of the log rebuilds its damaged hash index from the order.",
  "copy.late-answer": "The primary ignores an answer that it no longer waits for.",
  "copy.mended": "A copy of the log has found damage, and goes back to what it has verified.",
  "copy.refused": "The sender gives up on one copy of the log for this run.",
  "copy.root-mismatch":
    "A copy of the log computes another root than the primary for the same size.",
  "copy.tail-replaced":
    "A copy of the log replaces the unverified end of its order with the primary's.",

  "dist.head-refused":
    "A frontend refuses a checkpoint that would take back what it has published.",
  "dist.not-stored":
    "A frontend cannot publish a checkpoint yet, because it lacks some of its entries.",
  "dist.serves": "A frontend has verified a checkpoint, and publishes it.",

  "fetch.bad-line": "The fetcher sets a damaged queue file aside, and lists its entries again.",
  "fetch.late": "The fetcher ignores an answer or event that it no longer waits for.",
  "fetch.new-queue": "The fetcher begins a new generation of its queue file.",
  "fetch.nonsense": "The fetcher fails, because a storage node's list makes no sense.",
  "fetch.other-disk":
    "A storage node has started again, perhaps on another disk, so the fetcher lists its unsigned entries again.",
  "fetch.refused": "A storage node has refused to list its entries.",
  "fetch.regressed":
    "A storage node has fewer entries than it listed before, so the fetcher lists it from the start.",
  "fetch.rotated": "The fetcher replaces a large queue file whose entries have been read.",
  "fetch.silent": "The fetcher gives up on a silent storage node for this run.",
  "fetch.tail-lost":
    "A queue file has lost lines that were already read, so the fetcher begins a new one.",
  "fetch.torn-tail": "The fetcher cuts a half-written last line off its queue file.",

  "founding.admitted": "A member has admitted this node's disk to the cluster.",
  "founding.asks-back":
    "A member checks that the disk which asks for admission is really at that node's address.",
  "founding.founds":
    "All listed nodes have made the same proposal, so this node founds the cluster.",
  "founding.invites": "A member has invited a node with a new name.",
  "founding.keeps": "A founder keeps the disk ID with which its directory was prepared.",
  "founding.known": "A member is asked to admit a disk that the cluster already knows.",
  "founding.moves-in": "A node has written its config, and now belongs to a cluster.",
  "founding.proposes":
    "A node has found all listed nodes empty, and proposes a cluster of their disks.",
  "founding.reborn":
    "A prepared directory takes a new disk ID, since another copy may have voted with the old one.",
  "founding.refuses": "A member refuses to admit a node.",
  "founding.renews":
    "The cluster has decided that a new disk takes the place of a member's old one.",
  "founding.waits": "A node can neither found nor join a cluster yet, and says what it waits for.",

  "gate.behind":
    "The primary does not sign, because its log does not extend what was signed or verified.",

  "hold.active": "The leader grants a hold, and will not trim the versions that it covers.",
  "hold.anew": "A provider that had a hold before has been granted a new one.",
  "hold.deposed":
    "A node has stopped leading and forgets its holds, which the next leader must grant again.",
  "hold.expired": "The leader ends a hold that its provider did not renew in time.",
  "hold.follows":
    "A hold has reached its limit while the copy made progress, so the provider asks for another.",
  "hold.grace":
    "The copy has been sent, and its hold lasts a little longer so that the requester can catch up.",
  "hold.late-release": "The leader ignores the release of a hold that it does not have.",
  "hold.new-leader":
    "A new leader trims nothing for a while, since its predecessor may have granted holds.",
  "hold.refused": "A node refuses to grant or renew a hold.",
  "hold.released": "The leader ends a hold at its provider's request.",
  "hold.stale-ack": "A provider ignores a hold that an earlier leader granted.",
  "hold.waits": "The leader puts off a hold until the trim in flight is decided.",
  "hold.was-refused": "A provider learns that its request for a hold was refused.",

  "operator.healthy":
    "In a seed, the cluster was assessed as healthy, so every copy was checked to exist.",
  "paxos.bad-batch": "A member ignores a version that it cannot decode.",
  "paxos.behind": "A member refuses a candidate that needs versions which the member has trimmed.",
  "paxos.busy": "A member refuses a request for now, because its disk is behind or has no room.",
  "paxos.demoted":
    "A member ranks itself last for a while, so that another one wins the elections.",
  "paxos.deposed": "The leader learns of a promise to a higher ballot, and stops leading.",
  "paxos.dropped":
    "A new leader drops accepted versions that continue nothing which could have been chosen.",
  "paxos.earlier-run": "A member ignores an answer from a peer's process that has since restarted.",
  "paxos.epoch": "A member refuses a request whose election epoch or round it cannot accept.",
  "paxos.follows": "A member has received a lease, and follows that leader.",
  "paxos.foreign": "A member refuses a message from another cluster.",
  "paxos.full": "A member's disk is full, so it stops voting for now.",
  "paxos.gap":
    "A member refuses a version, because it lacks the one before or cannot decode this one.",
  "paxos.hands-over": "The leader resigns, and names its successor.",
  "paxos.late-accept": "A member ignores a vote for a ballot under which it does not lead.",
  "paxos.late-ack": "A member ignores a vote in an election in which it no longer stands.",
  "paxos.late-commit": "A member ignores a notice of chosen versions that is out of date.",
  "paxos.late-last": "A member ignores a promise for a ballot that it no longer collects.",
  "paxos.late-lease-ack": "A member ignores the answer to a lease that it no longer waits for.",
  "paxos.late-recent": "A member receives missed versions after it has stopped waiting for them.",
  "paxos.late-victory":
    "A member ignores an election's result, because that is out of date or the member abstains.",
  "paxos.leader-silent": "A follower's lease has run out, so it looks for a new leader.",
  "paxos.leads": "The election's winner has promises from a majority, and begins to lead.",
  "paxos.leased": "A member refuses another would-be leader while its present lease runs.",
  "paxos.large-probe":
    "The leader tests its links with a large message, because a follower's large write got no answer.",
  "paxos.minority": "The leader stands down, because no majority has renewed its lease.",
  "paxos.must-sync": "A member needs versions that a peer has trimmed, so it must copy a store.",
  "paxos.newer-members":
    "The election's winner learns that the members have changed, and collects promises again.",
  "paxos.not-leader": "A member refuses a request that only the leader can serve.",
  "paxos.old-birth":
    "An answer does not count, because it comes from a disk that the cluster has not admitted.",
  "paxos.old-copy":
    "A peer remembers a vote that this disk lacks, so the disk is an old copy and stops voting.",
  "paxos.own-early":
    "A member will ask again what a peer remembers of it, since its own writes may be under way.",
  "paxos.promised": "A member refuses a ballot, because it has promised a higher one.",
  "paxos.quiet": "A member that has just started abstains until any lease from before has run out.",
  "paxos.rank": "A member refuses a candidate that does not rank before itself.",
  "paxos.removed": "The leader is no longer a member, and stops leading.",
  "paxos.repeated-call": "The leader ignores a second copy of a forwarded write.",
  "paxos.resigned":
    "A member refuses a request during a handover, so that it goes to the next leader.",
  "paxos.settled-below":
    "A new leader finds a proposed change of members, which proves that earlier versions are chosen.",
  "paxos.shows-less":
    "A promise does not count, because the member reports less than it has accepted before.",
  "paxos.stale":
    "A member refuses a proposal that does not continue the versions which it knows to be chosen.",
  "paxos.starts": "A member has read its versions and votes from its disk, and starts.",
  "paxos.stranger": "A node refuses a request, because it or the sender does not count as a voter.",
  "paxos.synchronizing": "A member takes no part in Paxos while it copies a store.",
  "paxos.takes-back":
    "A restarted member takes one of its own proposals back from a peer that accepted it.",
  "paxos.trim": "The leader proposes to delete old versions from the history.",
  "paxos.trimmed": "A member refuses a proposal for a version that it has already trimmed.",
  "paxos.uncollected": "The election's winner did not get promises from a majority in time.",
  "paxos.unfit": "A member declines the leadership that a resigning leader offers it.",
  "paxos.unheard":
    "A member ignores an answer that it cannot use, for example during a store sync.",
  "paxos.won": "A candidate has the votes of a majority, and goes on to collect promises.",

  "promote.caught-up":
    "A secondary has fetched and verified all signed entries, so that it can become the primary.",
  "promote.done": "The register has accepted this node as the primary of a new epoch.",

  "queue.absent": "A storage node cannot serve some entries that it has listed.",
  "queue.bad-line":
    "The queue step has met a damaged line in a queue file, which the fetcher must replace.",
  "queue.given-up": "The queue step goes on without entries that are lost.",
  "queue.held":
    "The queue step notes entries that no storage node can serve now, to ask for them later.",
  "queue.index-anew": "The primary rebuilds its damaged hash index from the order.",
  "queue.late": "The queue step ignores an event that came after its end.",
  "queue.late-answer": "The queue step ignores an answer that it no longer waits for.",
  "queue.left-out":
    "The queue step goes on without a storage node, and what only that node listed waits.",
  "queue.recovered":
    "The queue step brings `logorder` and `currentsize` up to date from its database.",
  "queue.repeat": "The queue step skips entries that it already has.",
  "queue.replaced":
    "A queue file was replaced while the queue step read it, so the next run reads the new one.",
  "queue.tail-cut":
    "The primary's log was copied from a secondary, and it drops the entries not verified there.",
  "queue.uninitialised":
    "The queue step orders nothing until `log init` has signed the first checkpoint.",

  "register.conflict":
    "The register rejects a change, because it holds another checkpoint or epoch than expected.",

  "sign.chosen": "The signer has chosen the largest size that enough secondaries have verified.",
  "sign.cosign-waits":
    "A signed checkpoint is not published, because it lacks the required cosignatures.",
  "sign.latched": "A check has failed, so the signer stops until `merge unlatch`.",
  "sign.late-answer": "The signer ignores an answer that it no longer waits for.",
  "sign.outcome-unknown":
    "The signer does not know whether the register took its checkpoint, and reads it.",
  "sign.quorum-waits":
    "New entries are not signed, because too few secondaries have verified them.",
  "sign.signed": "The register has accepted a new checkpoint, so its signature is final.",
  "sign.stage-resumed": "The signer finishes the checkpoint that an interrupted run had begun.",
  "sign.stage-was-swapped":
    "The signer finds that an interrupted run's checkpoint has already reached the register.",
  "sign.swap-again":
    "The register still has the old checkpoint, so the signer offers the new one again.",
  "sign.swapped-late":
    "The signer finds its checkpoint in the register, although no answer had confirmed that.",
  "sign.withheld":
    "A signed checkpoint is not published, because the witnesses' quorum has not cosigned it.",
  "sign.witness-failed": "A witness has not cosigned the checkpoint.",

  "storage.add-refused": "A storage node refuses a client's new entries.",
  "storage.full": "A storage node takes no more entries, because its disk is nearly full.",
  "storage.index-anew": "A storage node rebuilds its damaged hash index from its receipts.",
  "storage.late-kept": "A storage node ignores the answer to a copy that it no longer waits for.",
  "storage.open": "A storage node has room again, and takes new entries.",
  "storage.adopted":
    "A spare was not released in time, or its holder is leaving, so that node lists its entries itself.",
  "storage.put-lost": "A storage node has lost its link to a peer to which it was copying entries.",
  "storage.put-refused": "Another storage node has refused to keep a copy of new entries.",
  "storage.put-silent": "Another storage node has not confirmed its copy of new entries in time.",
  "storage.quorum-missed":
    "Too few storage nodes have the new entries, so the client gets no receipt.",
  "storage.refused": "A storage node refuses another node's request.",
  "storage.renumbered":
    "The primary knows entries that a storage node never listed, so that node has itself listed again.",
  "storage.settle-beyond":
    "A storage node is told that more entries are signed than it has listed, and refuses.",
  "storage.settle-other-disk":
    "A storage node ignores a notice of signed entries that was meant for its list before a restart.",
  "storage.unreadable":
    "A storage node cannot read some pending entries, and stores them anew if they come again.",

  "sync.abandoned": "The requester gives up its transfer.",
  "sync.alarm": "The finished copy is wrong or too old, so the requester starts over.",
  "sync.asked-again": "The requester repeats an unanswered question of a delta copy.",
  "sync.bad-chunk": "The requester gives up its transfer, because a chunk fails its checks.",
  "sync.bad-range": "The requester gives up a delta copy, because an answer fails its checks.",
  "sync.chunk-again": "The requester receives a chunk twice, and repeats its acknowledgement.",
  "sync.chunk-ahead": "The requester ignores a chunk beyond those that it can take now.",
  "sync.chunk-early": "The requester ignores a chunk that arrives before the copy has begun.",
  "sync.cleared":
    "The requester has made its flag and floor durable, and has then erased every key of its store.",
  "sync.confirmed":
    "Enough other members have all of the requester's versions, so a forced sync may clear its store.",
  "sync.copy-ahead":
    "The requester's partial copy is newer than the best provider, so it waits for that to catch up.",
  "sync.disk-full": "The requester has no room for what the sync writes.",
  "sync.drained":
    "The provider closes a finished transfer, since the requester has had time to catch up.",
  "sync.draining":
    "The requester has the whole snapshot, and the provider stays for its last questions.",
  "sync.expired": "The provider closes a transfer whose requester has been silent for too long.",
  "sync.feasible":
    "The node needs no copy of a store, since Paxos can supply any versions that it lacks.",
  "sync.first-later":
    "The provider waits until it has applied the versions that the leader had at the hold.",
  "sync.flag-off": "The requester has removed its flag, so it may vote and serve again.",
  "sync.flag-on-boot": "A starting node finds the flag of an unfinished sync, and does not vote.",
  "sync.floor-rose":
    "The requester stored a further version before its flag, so it raises its floor.",
  "sync.force-refused":
    "A forced sync is refused, because too few other members have this node's versions.",
  "sync.foreign": "A node receives a message of a transfer that is not its current one.",
  "sync.foreign-chunk": "The requester refuses a chunk of another transfer.",
  "sync.infeasible": "The node needs versions that its peer has trimmed, so it must copy a store.",
  "sync.kept":
    "The requester has set its flag but keeps its rows, since a delta copy fetches only what differs.",
  "sync.last-chunk": "The provider sends the last chunk of its snapshot.",
  "sync.late-ack": "The provider ignores an acknowledgement that is out of date.",
  "sync.late-answer": "A node ignores an answer to a request or transfer that is over.",
  "sync.late-grant": "The requester is granted a transfer that it has given up, and aborts it.",
  "sync.late-range": "A node receives a question or answer of a delta copy that is out of date.",
  "sync.late-recent": "The requester ignores versions that it does not wait for.",
  "sync.late-verify": "The requester ignores a root digest that it does not wait for.",
  "sync.mismatch":
    "The copy's digest differs from the provider's, so the requester tries a delta copy.",
  "sync.no-provider": "The requester finds no member that can provide a store now.",
  "sync.no-resume":
    "The provider cannot continue the requester's partial copy, so that starts over.",
  "sync.no-transfer": "The provider is asked about a transfer that is over.",
  "sync.pause-over": "An operator's pause of a sync has ended, by a command or by itself.",
  "sync.paused": "The requester stops after a step of its sync, as an operator has asked.",
  "sync.provider-aborts": "The provider ends a transfer, and tells the requester why.",
  "sync.refused": "A node refuses to provide its store.",
  "sync.requester-aborts": "The provider learns that the requester has ended the transfer.",
  "sync.resumed": "The requester continues a partial copy from its cursor.",
  "sync.sent-again": "The provider sends the unacknowledged chunks again.",
  "sync.snapshot": "The provider has taken the snapshot of its store that it will send.",
  "sync.snapshot-old": "The provider gives up a snapshot that has become too old.",
  "sync.start-again": "The provider repeats an unanswered `sync.start`.",
  "sync.start-early":
    "The requester receives `sync.start` before the grant, and keeps it for later.",
  "sync.start-late": "The requester ignores a snapshot that is older than the one which it copies.",
  "sync.streaming": "The provider begins to send its store.",
  "sync.throttled": "The provider pauses between chunks, to stay within its rate.",
  "sync.under-way": "A request to sync changes nothing, because the node is syncing already.",
  "sync.verified": "The requester's copy has the same root digest as the provider's store.",
  "sync.walked":
    "A delta copy has compared both stores, and has fetched or erased the rows that differed.",
  "sync.withdrawn":
    "The requester has cleared nothing, so it removes its flag and serves its own store again.",

  "table.abandoned": "A gateway gives up a chunk that it was writing.",
  "table.bad-block": "A reader finds a block missing or damaged on one node, and tells that node.",
  "table.bad-copy": "A node finds that its own copy of a chunk is missing or damaged.",
  "table.clock-moved":
    "The leader has refused a command's date, so the sender has asked the voters for the time again.",
  "table.collected": "Garbage collection deletes this node's copy of a chunk.",
  "table.converts": "A node is about to build its file of the form that a chunk should have.",
  "table.copied": "A node has made a new copy or shard of a chunk, and is now listed as a holder.",
  "table.decoded": "A reader computes blocks of a chunk from the other shards of their stripe.",
  "table.fallback":
    "A gateway turns a new chunk's shards into copies, because it has lost too many stores.",
  "table.fenced":
    "A write fails, because its chunk is below the commit floor and may have been collected.",
  "table.master-withdraws": "The leader closes its S3 port, as `gateway=slaves-only` asks.",
  "table.repair-failed": "A node could not make or replace its copy of a chunk.",
  "table.repaired": "A node has replaced its missing or damaged copy of a chunk.",
  "table.serves-again": "A node opens the S3 port that it had closed as the leader.",
  "table.slow-store": "A gateway goes on writing a chunk without a node that lags.",
  "table.standby": "A gateway copies a new chunk to another node, because only one stored it.",
  "table.work-postponed": "Some background work of S3 cannot be done now, and will be tried again.",

  "volume.activated":
    "A new owner has chosen the mirror to start from, and has committed its epoch as active.",
  "volume.admitted": "The owner has numbered a write, and keeps it in its window.",
  "volume.already":
    "A mirror receives a transaction that it has applied before, and writes nothing.",
  "volume.answered": "A client receives the answer to a request that was still open.",
  "volume.applied": "A mirror has written a transaction, but may not have synced it.",
  "volume.badsum": "A mirror refuses a transaction whose checksum does not match.",
  "volume.block-lost": "No clean mirror has an intact copy of some blocks.",
  "volume.checkpoint": "A mirror has moved the data of its journal into its extent files.",
  "volume.checkpoint-full": "A mirror has no room to move its journal into its extent files.",
  "volume.claimed": "A node has committed a new epoch with itself as the volume's owner.",
  "volume.client-failed":
    "A gateway cannot replay writes that were answered and then lost, so its writers get errors.",
  "volume.client-gone":
    "A gateway finds that a client has closed its connection, and drops its waiting writes.",
  "volume.client-resumed":
    "A gateway has reached an owner, and sends its lost writes and unanswered requests again.",
  "volume.client-superseded":
    "A gateway disconnects a client that cannot safely go on, usually because others wrote meanwhile.",
  "volume.deposed": "An owner learns that the volume has a newer epoch.",
  "volume.edited": "The owner has committed an operator's change to the volume's map.",
  "volume.handover": "The owner gives the volume up, and asks a clean mirror to claim it.",
  "volume.assigned": "A claimed volume has got or lost its assignment, or is no longer new.",
  "volume.holder": "A host has taken or released an exclusive volume.",
  "volume.files-missing": "A mirror starts without some of its files, so its node has it repaired.",
  "volume.refilled": "A mirror that lacked files has been compared with the others, and repaired.",
  "volume.journal-damaged": "A mirror's journal or trail is damaged, so it needs a full copy.",
  "volume.late-answer":
    "The owner ignores an acknowledgement from an earlier attachment of a mirror.",
  "volume.mirror-failed": "A mirror cannot use its files.",
  "volume.mirror-moved": "A mirror moves to another node or disk.",
  "volume.mirror-stale":
    "The volume's map now calls a mirror stale, so writes no longer wait for it.",
  "volume.move-failed": "A mirror could not move to another disk of its node.",
  "volume.nospace": "A mirror refuses a transaction for lack of space.",
  "volume.old-epoch": "A mirror refuses an owner whose epoch is over.",
  "volume.released":
    "Every clean mirror has applied some transactions, so they leave the owner's window.",
  "volume.removed": "A node has deleted the files of a mirror that it no longer needs.",
  "volume.repaired": "The owner has rewritten a mirror's damaged blocks from an intact copy.",
  "volume.resend":
    "The owner sends transactions again, because a mirror has not acknowledged them as applied.",
  "volume.restart": "Every clean mirror has lost writes, so the owner starts a new epoch.",
  "volume.resync-done": "A stale mirror has caught up, and is clean again.",
  "volume.resync-failed": "The resync of a mirror has failed, so the mirror stays stale.",
  "volume.resync-start": "The owner begins to copy to a stale mirror the blocks that it lacks.",
  "volume.short-prefix": "A mirror has come back with other content than it had acknowledged.",
  "volume.stale":
    "A mirror writes nothing of a transaction, because it has newer versions of those blocks.",
  "volume.torn-tail": "A recovering mirror cuts half-written records off the end of its journal.",
  "volume.layer-removed": "The owner has merged away a layer that no snapshot needs.",
  "volume.rolled-back": "The volume is back at the content of a snapshot.",
  "volume.snapshot": "A new snapshot is durable.",
  "volume.snapshot-deleted": "The owner deletes a snapshot, and frees its space later.",
};
