/**
 * The verbs that `help` shows first: a line to type, and what it does. A world gets a few rows of its
 * own services, and then as many general ones as fit on the screen.
 */

type Row = readonly [line: string, does: string];

const WHOLE_NODES: readonly Row[] = [
  ["doctor", "say what is wrong, and how to fix it"],
  ["kv put KEY VALUE", "write a key; `log add`, `s3 put` and `write` are alike"],
  ["node drain NODE", "hand a node's work to the others"],
  ["restart NODE", "stop a node and start it; `stop` leaves it down"],
  ["lose-disk NODE", "give a node empty disks"],
  ["wait healthy", "let time pass until the cluster has no problem"],
  ['rehearse "PLAN"', "try some steps under load, and report what goes wrong"],
];

const OF_SERVICES: readonly Row[] = [
  ["log add text=TEXT", "add an entry, and get its receipt"],
  ["merge fetch", "collect the new entries, and put them in order"],
  ["merge backup", "copy them to the secondaries"],
  ["merge dist", "sign and publish what the quorum has verified"],
  ["merge explain", "say which size can be signed, and why"],
  ["log promote NODE", "make a secondary the primary"],
  ["kv put KEY VALUE", "write a key"],
  ["kv get KEY", "read a key"],
  ["kv status", "show each node's role, ballot and versions"],
  ["sync explain NODE", "say how a node would catch up"],
  ["sync force NODE", "make a node copy a whole store"],
  ["read VOLUME", "read a block; `write VOLUME fill=aa` writes one"],
  ["txns", "show the writes that wait for an ack"],
  ["volume status", "show the owner and the mirrors"],
  ["put KEY BYTES", "store an object"],
  ["get KEY", "read an object, and check its bytes"],
  ["chunks", "show which node has which chunk"],
  ["s3 status", "count the chunks that lack copies or shards"],
  ["traffic", "compare the data that the leader and the followers moved"],
  ["s3 gc", "delete garbage"],
];

const GENERAL: readonly Row[] = [
  ["run 5s", "let time pass, or `run until=CONDITION`"],
  ["crash NODE", "cut a node's power; `start NODE` starts it again"],
  ["waiting", "say what each request and background job waits for"],
  ["why", "follow the last event back to its causes"],
  ["why not JOB", "say why a repair, a resync or the like has not happened"],
  ["cost", "count the messages and disk syncs of the last request"],
  ["state NODE", "decode all that a node has, in memory and on disk"],
  ["search CONDITION", "find the fewest lines that make a condition true"],
  ["undo", "take back the last command"],
  ["whatif F during V", "try the fault F at each of the `steps` of the verbs V"],
  ["step", "run one event"],
  ["queue", "show the messages in flight, and the timers"],
  ["drop NUMBER", "lose one of those messages"],
  ["partition a,b c", "cut the links between groups; `heal` repairs them"],
];

const SHOWN_COUNT = 17;
const LINE_COLUMNS = 19;

export function firstVerbLines(names: readonly string[]): string[] {
  const isOffered = ([line]: Row): boolean =>
    names.some((name) => `${line} `.startsWith(`${name} `));
  const own = WHOLE_NODES.every(isOffered) ? WHOLE_NODES : OF_SERVICES.filter(isOffered);
  const rows: Row[] = [["status", "show the state of the cluster"], ...own, ...GENERAL];
  return rows.slice(0, SHOWN_COUNT).map(([line, does]) => `${line.padEnd(LINE_COLUMNS)} ${does}`);
}
