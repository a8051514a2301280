/** Bugs that let one zone acknowledge a write, or two drains pass. */
import type { Mutant } from "../mutant.ts";

export const zoneMutants: readonly Mutant[] = [
  {
    name: "zones.log-sees-none",
    test: ["node/other-zones.test.ts", "wait for the members of other zones"],
    edits: [["operations/log/other-zones", "hasZones(places)", "false"]],
  },
  {
    name: "zones.slow-zone-dropped",
    test: ["s3/zones.test.ts", "a write waits for the only store"],
    edits: [["s3/chunks/writer", "node === this.vital", "false"]],
  },
  {
    name: "zones.missed-zone-committed",
    test: ["s3/zones.test.ts", "a write that misses the other zone"],
    edits: [["s3/chunks/pending", "missed !== null", "false"]],
  },
  {
    name: "zones.any-holder-displaced",
    test: ["s3/zones.test.ts", "moves that are decided"],
    edits: [["s3/chunks/placement", "[near, doubled]", "[doubled]"]],
  },
  {
    name: "zones.one-zone-answers-flush",
    test: ["sim/volume-zones.test.ts", "a write is not answered by one zone"],
    edits: [["volume/owner/state", "Math.min(quorum, inTwo ?? quorum)", "quorum"]],
  },
  {
    name: "zones.mirror-moves-unpaced",
    test: ["sim/volume-zones.test.ts", "existing mirrors spread"],
    edits: [["volume/owner/resync", "displacedBy(row) !== null", "false"]],
  },
  {
    name: "zones.one-zone-gives-receipt",
    test: ["log/merge/zones.test.ts", "a receipt waits for a zone"],
    edits: [["log/merge/storage/copies", "wantedElsewhere(config, lot).length === 0", "true"]],
  },
  {
    name: "zones.one-zone-signs",
    test: ["log/merge/zones.test.ts", "no more is signed"],
    edits: [["log/merge/publish/choose", "far.length === 0", "true"]],
  },
  {
    name: "zones.earlier-release-not-asked",
    test: ["paxos/finalized.test.ts", "the first zone needs"],
    edits: [["paxos/services/cluster", "clusterFormatOf(view) < ZONES_FORMAT", "false"]],
  },
  {
    name: "zones.two-reservations",
    test: ["paxos/finalized.test.ts", "one member is reserved"],
    edits: [["paxos/services/cluster", "held !== null", "false"]],
  },
  {
    name: "zones.reservation-outlives-disk",
    test: ["paxos/finalized.test.ts", "a reservation ends"],
    edits: [["paxos/reservation", "equalBytes(member.birth, birth)", "true"]],
  },
];
