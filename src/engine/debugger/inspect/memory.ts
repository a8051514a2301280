/**
 * Reads what a process keeps in memory and `show` compares: the phases of its cores, and the few
 * numbers that its protocols are about. Reading changes nothing.
 */
import type { MemberCore } from "../../assembly/member.ts";
import { ballotText } from "../../paxos/ballot.ts";
import type { PaxosState } from "../../paxos/state.ts";
import { SimS3Host } from "../../sim/s3/node.ts";
import { VolumeDaemon } from "../../sim/volume/daemon.ts";
import { statusOf } from "../../sync/status.ts";
import type { BlockTable } from "../../volume/mirror/block-table.ts";
import type { VolumeNode } from "../../volume/node.ts";
import type { Owner } from "../../volume/owner/owner.ts";
import { stampText } from "../../volume/stamp.ts";
import { txnStatus } from "../../volume/status.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";

type Fact = readonly [name: string, value: string | number | null];

/** The names of the two states of a log's daemon (`assembleDaemon`). */
const DAEMON_PARTS = ["storage role", "copy of the log"];

/** A core, and the cores and states that it wraps. */
function partsOf(part: object): object[] {
  const { memory } = part as { memory?: object };
  return memory === undefined ? [part] : [part, ...partsOf(memory)];
}

const isReplica = (part: object): part is Pick<MemberCore, "state" | "facts"> =>
  "state" in part && "facts" in part;

export const paxosStateOf = (core: object): PaxosState | undefined =>
  partsOf(core).find(isReplica)?.state;

const lanesOf = (part: object): VolumeNode[] =>
  part instanceof VolumeDaemon ? [...part.lanes.values()] : [];

export const ownersOf = (core: object): Owner[] =>
  partsOf(core)
    .flatMap(lanesOf)
    .flatMap(({ owners }) => [...owners.values()]);

export const volumeMapsOf = (core: object): VolumeMap[] =>
  partsOf(core)
    .flatMap(lanesOf)
    .flatMap((lane) => lane.maps());

/** The block tables of a process's open mirrors, by the names of their volumes. */
export const blockTablesOf = (core: object): [volume: string, BlockTable][] =>
  partsOf(core)
    .flatMap(lanesOf)
    .flatMap(({ mirrors }) => mirrors.all())
    .flatMap(({ volume, open }): [string, BlockTable][] =>
      open === null ? [] : [[volume.name, open.store.table]],
    );

export function factsOf(core: object): Map<string, string> {
  const facts = partsOf(core).flatMap((part): Fact[] => [
    ...phases(part),
    ...(isReplica(part) ? paxosFacts(part.state) : []),
    ...(isReplica(part) && "sync" in part ? syncFacts(part as MemberCore) : []),
    ...lanesOf(part).flatMap(volumeFacts),
    ...(part instanceof SimS3Host
      ? [["S3 requests", part.isGateOpen() ? "served" : "refused"] as const]
      : []),
  ]);
  return new Map(facts.flatMap(([name, value]) => (value === null ? [] : [[name, String(value)]])));
}

function phases(part: object, name = "phase"): Fact[] {
  if (Array.isArray(part))
    return part.flatMap((each, at) => phases(each, `phase of the ${DAEMON_PARTS[at]}`));
  return "phase" in part ? [[name, String(part.phase)]] : [];
}

const paxosFacts = ({ phase, leader, votes, first, last, applying }: PaxosState): Fact[] => [
  ["Paxos phase", phase],
  ["leader", leader],
  ["election epoch", votes.epoch],
  ["promised ballot", ballotText(votes.promised)],
  ["accepted versions, not known as chosen", [...votes.accepted.keys()].join(" ") || null],
  ["oldest version", first],
  ["newest chosen version", last],
  ["newest version in the store", applying.applied],
];

function syncFacts({ sync }: MemberCore): Fact[] {
  const { phase, synchronizing, provider, copy, provides, holds } = statusOf(sync, 0);
  return [
    ["sync phase", phase],
    ["sync flag", synchronizing ? "set" : "off"],
    ["provider", provider],
    ["chunks stored", copy?.chunks ?? null],
    ...provides.flatMap(({ to, phase, version, chunksSent, chunksAcknowledged }): Fact[] => [
      [`phase of the copy to ${to}`, phase],
      [`version of the snapshot for ${to}`, version || null],
      [`chunks sent to ${to}`, chunksSent || null],
      [`chunks acked by ${to}`, chunksAcknowledged || null],
    ]),
    ...holds.map(
      (hold): Fact => [
        `hold on trimming for ${hold.for}`,
        `${hold.phase} from version ${hold.lowest}`,
      ],
    ),
  ];
}

function volumeFacts({ owners, mirrors }: VolumeNode): Fact[] {
  const owned = [...owners.values()].flatMap(({ state }): Fact[] => {
    const { name } = state.map;
    return [
      [`owner of ${name}`, `${state.phase} in epoch ${state.epoch}`],
      ...state.peers.flatMap(({ node, isClean, applied, durable }): Fact[] => [
        [`${name} on ${node}`, isClean ? "clean" : "stale"],
        [
          `${name} on ${node}, acked as applied`,
          applied === 0 ? null : stampText(state.stampOf(applied)),
        ],
        [
          `${name} on ${node}, acked as durable`,
          durable === 0 ? null : stampText(state.stampOf(durable)),
        ],
      ]),
      ...state.window.all().flatMap((txn): Fact[] => {
        const { id, answered, copies } = txnStatus(state, txn);
        return [
          [`${id} in the window of ${name}`, answered ? "answered" : "not answered"],
          [
            `copies of ${id} of ${name}`,
            Object.entries(copies)
              .map((copy) => copy.join(" "))
              .join(", "),
          ],
        ];
      }),
    ];
  });
  const mirrored = mirrors.all().flatMap(({ volume: { name }, open, attachment }): Fact[] => {
    const { epoch = 0, applied = 0 } = open?.store.position ?? {};
    const upTo = (seq = 0): string | null => (seq === 0 ? null : stampText({ epoch, seq }));
    return [
      [`mirror of ${name}`, open === null ? "closed" : `open in epoch ${epoch}`],
      [`mirror of ${name}, attached to`, attachment?.owner ?? null],
      [`mirror of ${name}, applied up to`, upTo(applied)],
      [`mirror of ${name}, durable up to`, upTo(attachment?.durable)],
    ];
  });
  return [...owned, ...mirrored];
}
