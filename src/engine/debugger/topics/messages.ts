/**
 * What each kind of message is for.
 */

export const MESSAGES: Readonly<Record<string, string>> = {
  refused: "A node refuses a request, with an error code and the reason.",
  "log.find": "A node asks for the indexes that some leaf hashes have in the log.",
  "log.found": "A node answers `log.find` with the index of each entry that has one.",
  "dist.publish": "The primary gives a frontend a signed checkpoint to verify and serve.",
  "dist.published": "A frontend confirms the size that it serves.",
  "merge.fence": "This request is reserved, and no release sends it.",
  "merge.fenced": "This answer is reserved, and no release sends it.",
  "witness.add":
    "The primary asks a witness to cosign a checkpoint, which real nodes do over HTTP.",
  "witness.answered": "A witness returns its cosignature or its refusal.",

  "storage.put": "A storage node copies new entries to another one before it gives their receipts.",
  "storage.spare":
    "A storage node leaves the bundle of a large add with another one, which only stores it.",
  "storage.release": "A storage node tells another one which of its spares are signed and can go.",
  "storage.kept": "A storage node confirms that the copied entries are on its disk.",
  "storage.list": "The fetch step asks a storage node for the hashes of its new entries.",
  "storage.listed": "A storage node lists the hashes of its entries in their order of arrival.",
  "storage.read": "The queue step asks a storage node for a bundle, by its sequence numbers.",
  "storage.get": "A node asks a storage node for the entries with these hashes.",
  "storage.entries": "A storage node returns entries, and names those that it lacks.",
  "storage.settle": "The primary tells a storage node that its entries below a number are signed.",
  "storage.settled": "A storage node confirms how many of its entries it knows to be signed.",
  "storage.ready": "A storage node tells the primary that it has new entries.",
  "storage.noted": "A node acknowledges a notice of the log that needs no result.",

  "copy.where": "A node asks how far a copy of the log is.",
  "copy.at": "A copy of the log reports how much it has ordered, stored, verified and published.",
  "copy.order": "The primary sends a copy of the log the next leaf hashes in their order.",
  "copy.ordered": "A copy of the log confirms how much of the order it has.",
  "copy.missing": "The primary asks a copy of the log which entries it lacks.",
  "copy.lacking": "A copy of the log lists the ranges of entries that it lacks.",
  "copy.entries": "The primary sends entries to a copy of the log.",
  "copy.stored": "A copy of the log confirms that it has stored a range of entries.",
  "copy.read":
    "A member asks for hashes, entries, tiles or checkpoints, to complete or repair its own log.",
  "copy.piece": "A copy of the log returns what `copy.read` asked for.",

  "backup.verify":
    "The primary asks a secondary to compute the root of one size, and to compare it.",
  "backup.verified": "A secondary confirms that its stored entries give the primary's root.",
  "backup.head": "The primary asks a secondary to cosign a signed checkpoint.",
  "backup.cosigned": "A secondary returns its cosignature.",

  "register.read": "A node asks the register for the newest signed checkpoint.",
  "register.is": "The register reports its checkpoint, epoch and primary.",
  "register.swap":
    "The signer asks the register to replace the expected checkpoint with a new one.",
  "register.swapped": "The register confirms that it has made the change.",
  "register.conflict": "The register rejects a change, and reports what it holds.",
  "register.unknown": "The register cannot say whether a change was made.",
  "register.promote": "A secondary asks the register to make it the primary of the next epoch.",

  "paxos.probe": "A member asks a peer for its versions and its leader.",
  "paxos.probe-reply": "A member reports its versions, its leader, and whether it is syncing.",
  "paxos.elect": "A candidate asks for a member's vote in an election.",
  "paxos.ack": "A member gives a candidate its vote.",
  "paxos.victory": "A candidate announces that it has won the election.",
  "paxos.noted": "A member acknowledges a request that needs no result.",
  "paxos.collect":
    "The election's winner asks for a promise to its ballot, which is phase 1 of Paxos.",
  "paxos.last": "A member promises a ballot, and reports the versions that it has accepted.",
  "paxos.begin": "The leader proposes a batch as the next version, which is phase 2 of Paxos.",
  "paxos.accept": "A member confirms that a proposed version is on its disk.",
  "paxos.commit": "The leader announces which versions are chosen.",
  "paxos.lease": "The leader renews its lease, or resigns with a lease of 0 ms.",
  "paxos.lease-ack": "A follower promises to elect nobody else while the lease runs.",
  "paxos.recent-req": "A member asks for chosen versions that it has missed.",
  "paxos.recent": "A member returns chosen versions that another has missed.",
  "paxos.call": "A follower forwards a client's write to the leader.",
  "paxos.result": "The leader returns the outcome of a forwarded write.",
  "paxos.version-req":
    "A follower asks for the leader's newest version, so that its reads are not stale.",
  "paxos.version": "The leader names the version that a follower must have before it reads.",
  "paxos.return": "A starting member asks what a peer remembers of its disk.",
  "paxos.own": "A member reports the votes that it remembers of the asking disk.",
  "paxos.refused": "A member refuses a request, and reports its promise, versions and leader.",
  "paxos.trim": "An operator asks the leader to trim old versions now.",
  "paxos.trimmed": "The leader reports what it has trimmed, or what prevents that.",
  "paxos.step-aside":
    "A node asks its own replica to hand the leadership over, and to rank last for a while.",

  "kv.put": "A client writes a key, perhaps under a condition.",
  "kv.delete": "A client deletes a key, perhaps under a condition.",
  "kv.read": "A client reads a key.",
  "kv.scan": "A client lists the keys with a prefix.",
  "kv.command":
    "A client sends a command that needs revisions, such as a transaction or the grant of a lease.",
  "kv.upgrade":
    "A node asks to raise the format of the keys, which every member must be able to read.",
  "kv.written": "The store names the version that has committed a write.",
  "kv.conflict": "The store reports that a write's condition has failed.",
  "kv.value": "The store returns a key's value and version, or says that it is missing.",
  "kv.rows": "The store returns a page of keys with their values.",
  "kv.done": "The store returns the result of a `kv.command`.",

  "cluster.change":
    "A node asks to add, remove or replace a member, or to join after its invitation.",
  "cluster.read": "A node asks for the list of members.",
  "cluster.is": "The store returns the list of members.",
  "cluster.boot":
    "A node asks to raise a member's boot number, which ends its reservation by a drain.",
  "cluster.booted": "The store returns a member's new boot number.",
  "cluster.renew": "A node asks to record a new disk and new keys for a known node.",
  "cluster.forget": "A node asks to record that another has left for good.",
  "cluster.invite": "A member asks to record a new node's address, keys and invitation.",
  "cluster.amend": "A node asks to change a member's settings, such as its roles in the log.",
  "cluster.move":
    "A node asks to record a new disk, keys and address for a member on another machine.",
  "cluster.finalize": "An operator ends an upgrade, after which no earlier release can run.",
  "cluster.place": "A node asks to record the zones and capacities of members.",
  "cluster.reserve": "A drain asks to reserve a member for a stop, unless another one is reserved.",
  "cluster.authority": "An operator begins or finishes a rotation of the cluster's TLS authority.",
  "log.resume": "An operator lets a restored log sign again.",
  "log.pledge":
    "A member without entries pledges to refuse plain ones. The last member's pledge makes the log a Rekor log.",

  "hold.req":
    "A provider asks the leader not to trim the versions that its requester will need after the copy.",
  "hold.renew": "A provider asks the leader to extend its hold.",
  "hold.release": "A provider tells the leader that it no longer needs its hold.",
  "hold.ack": "The leader grants or renews a hold, and names its first and last version.",
  "hold.refused": "A node refuses a hold, and says why.",

  "sync.req": "A requester asks another member for a copy of its store.",
  "sync.grant": "A provider agrees to a transfer, and says whether a partial copy can go on.",
  "sync.aborted": "A node refuses a request of a store sync, and says why.",
  "sync.start": "The provider announces the version of the snapshot that it will send.",
  "sync.chunk": "The provider sends the rows of one range of keys.",
  "sync.chunk-ack":
    "The requester names its last durable chunk, or 0 if it is ready for the first.",
  "sync.recent-req": "The requester asks for the versions that it must replay over its copy.",
  "sync.recent": "The provider returns versions for the requester to replay.",
  "sync.verify-req": "The requester asks for the root digest of the provider's store.",
  "sync.verify": "The provider returns the root digest of its store at one version.",
  "sync.done": "The requester tells the provider that its copy is verified.",
  "sync.keepalive": "One side of a transfer tells the other that it is still there.",
  "sync.abort": "One side ends a transfer, and says why.",
  "sync.range-req": "In a delta copy, the requester asks for a part of the provider's digest tree.",
  "sync.range-digests": "In a delta copy, the provider returns a part of its digest tree.",
  "sync.range-want": "In a delta copy, the requester asks for the rows that differ.",
  "sync.range-rows": "In a delta copy, the provider returns the requested rows.",
  "sync.noted": "A node acknowledges a message of a store sync that needs no result.",
  "sync.no-transfer": "A node answers that it does not know this transfer.",

  "table.command": "A node asks the leader to commit one change to the metadata of S3.",
  "table.done": "The leader returns the outcome of a change to the metadata of S3.",
  "table.read": "A gateway asks its own replica to answer once it is fresh enough for a read.",
  "table.version": "A replica tells its gateway which version it has reached.",

  "chunk.write": "A gateway sends one block of a chunk to a node that stores it.",
  "chunk.ack":
    "A node confirms a request, and after a chunk's last block that the whole chunk is durable.",
  "chunk.abandon": "A gateway tells a node to drop a chunk that it will not finish.",
  "chunk.read": "A node asks a holder for one block of a chunk.",
  "chunk.block": "A node returns one block of a chunk, or says that it lacks it.",
  "chunk.files": "A reader asks a node which copy or shards it still has of a deleted chunk.",
  "chunk.files-are": "A node names its copy or shards of a chunk.",
  "chunk.suspect": "A node asks another to check a chunk, of which a copy is missing or damaged.",
  "chunk.ping": "A node checks that another's chunk store answers.",
  "chunk.serves": "A node asks whether another's S3 gateway serves requests.",
  "chunk.secret": "A node asks another for the cluster secret.",
  "chunk.secret-is": "A node returns the cluster secret, or says that it has none.",
  "chunk.log-add":
    "The leader adds the leaves of audited buckets to the log, through a storage node.",
  "chunk.log-find": "A node asks a frontend how many of an audit's leaves it has published.",
  "chunk.log-has":
    "A frontend says how many of those leaves it has published, with a proof if one was wanted.",
  "chunk.clock": "A node asks a voter for the time.",
  "chunk.clock-is": "A voter reports its time.",

  "join.hello": "A node asks another whether it is empty or belongs to a cluster.",
  "join.report": "A node says whether it is empty or a member, and what it has proposed.",
  "join.enter": "An empty node asks a member to admit its disk.",
  "join.welcome": "A member gives an admitted node the cluster's config.",

  "volume.create": "A node asks the store to record the map of a new volume.",
  "volume.swap":
    "A node asks the store to replace a volume's map, unless that has changed meanwhile.",
  "volume.delete": "A node asks the store to delete a volume's map.",
  "volume.delete-assigned":
    "A node asks the store to delete the map of a volume, and names the attachment that it is assigned to.",
  "volume.list": "A node asks the store for the maps of all volumes.",
  "volume.link": "A node turns a connection into a link for the messages of volumes.",
  "volume.lane-link":
    "A lane other than the first turns a connection into a link for the messages of volumes.",
  "volume.retire":
    "A node asks the store to keep an export name from being reused, or to allow that again.",
  "volume.name-req": "A node asks the store whether an export name is retired.",
  "volume.name": "The store says whether an export name is retired.",
  "volume.map": "The store returns a volume's map as it is after a command.",
  "volume.maps": "The store returns the maps of all volumes.",
  "volume.attach": "An owner asks a mirror to follow its epoch.",
  "volume.attached": "A mirror accepts an owner, and reports which transactions it has.",
  "volume.refused": "A mirror refuses an owner, for example because it has promised a newer epoch.",
  "volume.write": "The owner sends transactions to a mirror.",
  "volume.sync": "The owner asks a mirror to make its transactions durable.",
  "volume.ping": "The owner renews its lease with an idle mirror.",
  "volume.ack":
    "A mirror reports what it has applied and synced, which also renews the owner's lease.",
  "volume.beats": "A node sends the pings or acknowledgements of many volumes in one message.",
  "volume.release": "An owner gives up its lease with a mirror.",
  "volume.read": "A node asks a mirror for blocks.",
  "volume.data": "A mirror returns blocks with their stamps and checksums.",
  "volume.extents": "A node asks a mirror which blocks are data, zeros or holes.",
  "volume.kinds": "A mirror says which blocks are data, zeros or holes.",
  "volume.sums": "A node asks a mirror for the stamps and checksums of blocks.",
  "volume.hashes": "A node asks a mirror for the stamps of blocks, and hashes of their content.",
  "volume.entries": "A mirror returns the stamps of blocks, with their checksums or hashes.",
  "volume.scan":
    "The owner asks a mirror which blocks are unknown, or were written between two stamps.",
  "volume.ranges": "A mirror returns the ranges of blocks that a scan has found.",
  "volume.copy":
    "The owner sends a mirror blocks under their original stamps, to resync or repair it.",
  "volume.reset":
    "The owner starts a resync, in which the mirror forgets all blocks after a stamp.",
  "volume.rewind":
    "The owner starts a resync, in which the mirror forgets only the writes that later epochs abandoned.",
  "volume.join": "The owner tells a mirror that its resync is complete.",
  "volume.trail-req": "The owner asks a mirror for the hashes of its latest transactions.",
  "volume.trail": "A mirror returns the hashes of its latest transactions.",
  "volume.poll": "A mirror asks another whether it still hears the owner, before it takes over.",
  "volume.polled": "A mirror says whether it still hears the owner.",
  "volume.command": "A node passes a command for a volume on to another node.",
  "volume.result": "A node returns the result of a `volume.command`.",
  "volume.wake": "A node tells a mirror's node that a volume is wanted and needs an owner.",
  "volume.changed": "A node tells another that the volumes' maps have changed.",
  "volume.snapshot-read": "A node asks the owner for blocks of a snapshot.",
  "volume.blocks": "The owner returns blocks of a snapshot.",
  "volume.done": "A node confirms a call that needs no result.",
  "volume.failed": "A node reports that a call has failed, and why.",
  "volume.reclaim":
    "A new owner asks a member to open its stream, if it has clients of the volume.",
  "volume.handover": "An owner that has given the volume up asks a clean mirror to claim it.",
  "volume.open": "A gateway asks the owner for a stream that carries its clients' requests.",
  "volume.opened":
    "The owner grants a stream, with the history from which the gateway learns of lost writes.",
  "volume.closed": "The gateway or the owner ends their stream.",
  "volume.client-join": "A gateway tells the owner that a client has attached.",
  "volume.client-joined": "The owner admits a client, and says whether it may write.",
  "volume.client-leave": "A gateway tells the owner that a client's connection has ended.",
  "volume.client-write":
    "A gateway passes a client's write to the owner, or replays one that was lost.",
  "volume.client-read": "A gateway passes a client's read to the owner.",
  "volume.client-extents":
    "A gateway asks the owner, for a client, which blocks are data, zeros or holes.",
  "volume.client-flush": "A gateway asks the owner to make the earlier writes durable.",
  "volume.client-answer": "The owner answers a client's request.",
  "volume.client-check": "The owner asks a gateway whether a client is still connected.",
  "volume.client-checked": "A gateway confirms that a client is still connected.",
  "volume.client-detached": "The owner tells a gateway that it no longer serves a client.",
  "volume.client-ping":
    "A gateway keeps its stream alive, and with the first ping says that it has resent everything.",
  "volume.client-pong": "The owner answers a gateway's ping.",
};
