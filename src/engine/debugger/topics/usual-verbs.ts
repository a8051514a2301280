/**
 * The words that people bring from debuggers and other simulators, and what the REPL has for them.
 * Those with the same meaning work, and the others are refused with a correction.
 */
import { wordTable } from "../../base/usual-words.ts";

/** The verbs that run for each node after one of these words, unless the world has such a verb itself. */
export const SAME_VERBS = wordTable({
  isolate: ["partition"],
  "restart, reboot": ["crash", "start"],
});

/** The lines that do the work of each word. `$` stands for the arguments. */
export const USUAL_VERBS = wordTable({
  "kill, stop, down, fail, poweroff, shutdown": ["crash $"],
  "restart, reboot, bounce": ["crash $; start $"],
  "revive, recover, boot": ["start $"],
  "isolate, cut, disconnect, split": ["partition $"],
  "reconnect, connect, unpartition": ["heal $"],
  freeze: ["pause $"],
  "unpause, thaw": ["resume $"],
  "wait, sleep, tick, advance, go, c, finish": ["run $", "run"],
  "next, n, s": ["step $"],
  rewind: ["undo"],
  "fixtures, worlds, use, switch": ["open"],
  reset: ["goto 1"],
  "leader, nodes, info, who, doctor, health": ["status"],
  "skew, time": ["clock $"],
  corrupt: ["flip $"],
  merge: ["merge run $"],
  wipe: ["folder $ wipe"],
  "lose, duplicate": ["drop $"],
  "messages, inflight": ["queue"],
  "explain, bt, backtrace": ["merge explain", "sync explain", "why"],
  "sign, publish": ["merge dist"],
  backupquorum: ["knob backupquorum $"],
  "set, config": ["knob $"],
  "list, ls": ["objects"],
  failover: ["log promote $", "owner $", "handover"],
});
