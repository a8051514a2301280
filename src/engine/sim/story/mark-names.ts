/**
 * Every mark that a simulated world can reach, by the prefix of its name, so that a breakpoint on a
 * misspelt one is refused. `test/repl/breaks.test.ts` compares this list with the sources.
 */

const NAMES: Readonly<Record<string, string>> = {
  backup: `copy-damaged head-refused position position-caught-up position-lowered`,
  copy: `asked-again entries-again fenced fork full index-anew late-answer mended refused
    root-mismatch tail-replaced`,
  dist: `head-refused not-stored serves`,
  fetch: `bad-line late new-queue nonsense other-disk refused regressed rotated silent tail-lost
    torn-tail`,
  founding: `admitted asks-back founds invites keeps known moves-in proposes reborn refuses renews
    waits`,
  gate: `behind`,
  hold: `active anew deposed expired follows grace late-release new-leader refused released
    stale-ack waits was-refused`,
  paxos: `bad-batch behind busy demoted deposed dropped earlier-run epoch follows foreign full
    gap hands-over late-accept late-ack late-commit late-last late-lease-ack late-recent late-victory
    leader-silent leads leased minority must-sync newer-members not-leader old-birth old-copy
    own-early promised quiet rank removed repeated-call resigned settled-below shows-less stale
    starts stranger synchronizing takes-back trim trimmed uncollected unfit unheard won`,
  promote: `caught-up done`,
  queue: `absent bad-line given-up held index-anew late late-answer left-out recovered repeat
    replaced tail-cut uninitialised`,
  register: `conflict`,
  sign: `chosen cosign-waits latched late-answer outcome-unknown quorum-waits signed
    stage-resumed stage-was-swapped swap-again swapped-late withheld witness-failed`,
  storage: `add-refused full index-anew late-kept open put-lost put-refused put-silent
    quorum-missed refused settle-beyond settle-other-disk unreadable`,
  sync: `abandoned alarm asked-again bad-chunk bad-range chunk-again chunk-ahead chunk-early
    cleared confirmed copy-ahead disk-full drained draining expired feasible first-later flag-off
    flag-on-boot floor-rose force-refused foreign foreign-chunk infeasible kept last-chunk
    late-ack late-answer late-grant late-range late-recent late-verify mismatch no-provider
    no-resume no-transfer provider-aborts refused requester-aborts resumed sent-again snapshot
    snapshot-old start-again start-early start-late streaming throttled under-way verified walked
    withdrawn`,
  table: `abandoned bad-block bad-copy clock-moved collected copied fenced master-withdraws repair-failed
    repaired serves-again slow-store work-postponed`,
  volume: `activated admitted already answered applied badsum block-lost checkpoint
    checkpoint-full claimed client-failed client-gone client-resumed client-superseded
    deposed edited handover holder journal-damaged late-answer mirror-failed mirror-moved
    mirror-stale move-failed nospace old-epoch released removed repaired resend restart resync-done
    resync-failed resync-start short-prefix stale torn-tail
    layer-removed rolled-back snapshot snapshot-deleted`,
};

export const markNames = (prefixes: readonly string[] = Object.keys(NAMES)): string[] =>
  prefixes.flatMap((prefix) =>
    (NAMES[prefix] ?? "").split(/\s+/).map((name) => `${prefix}.${name}`),
  );
