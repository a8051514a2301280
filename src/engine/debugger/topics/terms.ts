/**
 * The terms and file names that the output of a world uses, apart from those that are verbs.
 */

export const TERMS: Readonly<Record<string, string>> = {
  ballot:
    "A ballot is the number under which a leader proposes, made of a round and a member's number.",
  birth:
    "A birth is the random ID of a disk, by which the cluster tells a new disk from one that has voted.",
  checkpoint: "A checkpoint is the log's name, size and root hash, with signatures.",
  chosen: "A version is chosen, and therefore final, once a majority has it on disk.",
  chunk: "A chunk is the data of one S3 PUT or part, or in a store sync one range of rows.",
  clean: "A mirror is clean if it has every transaction that has left the owner's window.",
  currentsize:
    "The primary's file `merge/currentsize` says how many entries the queue step has ordered, and so tells the backup step how far to copy.",
  cursor:
    "A cursor records how far a store sync or a queue file has been processed, so that the work can go on after a crash.",
  epoch:
    "An epoch is a number that rises when the leader, the log's primary or a volume's owner changes.",
  flag: "The flag is a row that a node writes before a sync changes its store, and that keeps it from voting and serving, also after a crash, until the copy is verified.",
  floor:
    "A node's floor is the version that it had before a sync, below which it never serves again.",
  frontend: "A frontend verifies each checkpoint, and serves the log to readers.",
  garbage:
    "Garbage is a chunk that no object uses or can still come to use, as after a delete or a failed PUT, and `s3 gc` collects it.",
  gate: "The signer's gate checks that its log is not older than what was signed, and the gate of S3 refuses requests until its node is ready.",
  gateway: "A gateway is the node that an S3 or NBD client is connected to.",
  leader: "The leader is the elected member that orders the writes to the store.",
  logorder:
    "The primary's file `merge/logorder` lists the hash of each entry in the order of the log.",
  mark: "A mark is a named event in a node, which is shown in brackets and at which `break mark` can stop.",
  not: "`why not` explains what has not happened; `help why not` has its forms.",
  position:
    "The primary's file `merge/position.NODE` has the size and root that this secondary has verified.",
  prefix: "A mirror's prefix is the transaction up to which it has all of them.",
  provider: "The provider is the node that sends its store in a sync.",
  rank: "A rank is a member's priority in elections, where the lowest wins.",
  receipt: "A receipt is a storage node's signed promise that an entry will be in the log.",
  requester: "The requester is the node that copies another's store in a sync.",
  secondary:
    "A secondary verifies its own copy of the log before the primary signs, and can take its place.",
  stale:
    "A mirror is stale if it may have missed writes, and counts for nothing until a resync ends.",
  stamp:
    "A stamp names the transaction that last wrote a block, or in S3 the command that wrote a version.",
  sth: "The primary's file `merge/sth` has the signed tree head, which is the newest checkpoint.",
  transaction:
    "A volume's transaction is one ordered write, whose ID is its epoch and a sequence number.",
  version: "A version is one batch of writes to the store, as Paxos decides it.",
  window:
    "The window holds each write in the owner's memory until every clean mirror has it, so that it can be resent.",
};
