/**
 * What `cairn s3 sync --watch` prints while it runs.
 */
import { ConnectError } from "../../engine/base/connect-problems.ts";
import { pluralized, shellQuote } from "../../engine/base/text.ts";
import { BucketSide } from "../../engine/client/copier/bucket.ts";
import type { CopyEvent } from "../../engine/client/copier/copier.ts";
import { isTransient } from "../../engine/client/retry.ts";
import type { WatchNews } from "../../engine/client/watch/follower.ts";
import { placeId } from "../../engine/client/watch/marks.ts";
import { type Conflict, HeldObject } from "../../engine/client/watch/pair.ts";
import { isSamePlace, type PlaceAddress } from "../../engine/client/watch/place.ts";
import type { Tie } from "../../engine/client/watch/tie.ts";
import type { WatchPlan } from "../../engine/client/watch/watch.ts";
import { KEPT_FOLDER } from "../../engine/s3/api/access/kept-names.ts";
import { slowWorkReporter } from "../cli/long-work.ts";
import type { AnyContext } from "../cli/spec.ts";
import { escapeLine, quoteIfUnsafe } from "./address.ts";
import { resultOf } from "./copy-output.ts";
import { type BucketPlace, folderOf } from "./places.ts";

/** The most failing names whose last message is remembered, so that it is not printed again. */
const REMEMBERED_COUNT_MAX = 10_000;
/** A rebuilt source may lack every object of the target, so only this many are named. */
const NAMED_COUNT_MAX = 20;

type WatchedLine = { readonly from: BucketPlace; readonly to: BucketPlace };

const CONFLICT_TEXTS: Readonly<Record<Conflict["loser"], string>> = {
  "target's object": "was not replaced or deleted by the source's own changes, and is kept as",
  "source's object": "is newer in the target and stays, so the source's is kept as",
  "target's deletion": "was deleted in the target but written in the source, which is noted as",
  "source's deletion": "was deleted in the source but written in the target, which is noted as",
};

const bucketOf = ({ store, bucket }: BucketPlace): string =>
  quoteIfUnsafe(store === undefined ? bucket : `${store}/${bucket}`);

/** A place, or a name below it, as an argument of a command. */
export const argumentOf = (place: BucketPlace, name = ""): string =>
  quoteIfUnsafe(
    shellQuote(`${place.store ?? "s3:/"}/${place.bucket}/${folderOf(place).prefix}${name}`),
  );

export const unwatchLine = (from: BucketPlace, name: string): string =>
  `cairn s3 unwatch ${bucketOf(from)} ${name}`;

export function reporter(
  ctx: AnyContext,
  from: PlaceAddress,
  to: PlaceAddress,
): WatchPlan["report"] {
  const sideOf = (place: PlaceAddress): BucketSide =>
    new BucketSide(place.client, place, { signal: ctx.signal });
  const plan = { source: sideOf(from), target: sideOf(to), moves: false, isDryRun: false };
  return async (event: CopyEvent) => {
    if (ctx.options["quiet"] === true || event.kind === "failed" || event.kind === "skipped")
      return;
    const result = resultOf(event, plan);
    if (result !== null) await ctx.answer(result.row, result.text);
  };
}

function newSourceLines({ from, to }: WatchedLine, sourceId: string): string[] {
  const [source, target] = [argumentOf(from), argumentOf(to)];
  return [
    `warning: ${target} holds objects that did not come from ${source}, as before a first copy or after a rebuild; they stay as they are`,
    `to bring them to the source, run \`cairn s3 sync ${target} ${source} --no-overwrite\`; this copy then goes on by itself, except with keys that both have`,
    "to let the target's objects win there too, leave out --no-overwrite",
    `to let the target follow the source where they still differ, run this copy with --new-source ${sourceId}; what makes way is kept in ${argumentOf(to, KEPT_FOLDER)}`,
  ];
}

function changesOfTie(tie: Tie, before: Tie): string[] {
  return (["source", "target"] as const)
    .filter((side) => !isSamePlace(tie[side], before[side]))
    .map((side) => `the ${side} has been rebuilt or restored, so everything is compared again`);
}

/** Prints each refusal of a name once. An outage fails every name, so it gets only occasional lines. */
export function teller({ logLine, options }: AnyContext, line: WatchedLine): WatchPlan["tell"] {
  const isQuiet = options["quiet"] === true;
  const sometimes = slowWorkReporter(logLine);
  const told = new Map<string, string>();
  const held = new Set<string>();
  /** Another Cairn that the line names by one address, until the advice about that has been given. */
  let loneStore: string | undefined;
  let [sparedCount, lostCount] = [0, 0];
  let [sourceId, explainedId] = ["", options["new-source"]];
  const explainNewSource = (): void => {
    if (explainedId !== sourceId) for (const each of newSourceLines(line, sourceId)) logLine(each);
    explainedId = sourceId;
  };
  return (news: WatchNews) => {
    switch (news.kind) {
      case "tied": {
        const { tie, before } = news;
        sourceId = placeId(tie.source);
        const store = line.from.store ?? (tie.target.identity === null ? undefined : line.to.store);
        if (before === null && !store?.includes(",")) loneStore = store;
        if (before !== null) for (const each of changesOfTie(tie, before)) logLine(each);
        const { name } = tie.subscription;
        if (!isQuiet && before?.subscription.name !== name)
          logLine(`watching ${bucketOf(line.from)} with the subscription ${name}`);
        if (tie.takenName !== null)
          logLine(
            `the same line also copies to another bucket; if that one is gone, run \`${unwatchLine(line.from, tie.takenName)}\``,
          );
        return;
      }
      case "standby":
        return logLine("another process runs the same line now; this one goes on when that stops");
      case "spared":
        if (++sparedCount <= NAMED_COUNT_MAX)
          logLine(`${argumentOf(line.to, news.name)} stays, since it did not come from the source`);
        return;
      case "lost":
        if (++lostCount <= NAMED_COUNT_MAX)
          logLine(`warning: the target had lost ${argumentOf(line.to, news.name)}, which is back`);
        return;
      case "conflict":
        return logLine(
          `conflict: ${argumentOf(line.to, news.name)} ${CONFLICT_TEXTS[news.loser]} ${argumentOf(line.to, news.keptAs)}`,
        );
      case "failing": {
        const { name, error } = news;
        const text = `failed, and will be tried again: ${escapeLine(error.message)}`;
        if (loneStore !== undefined && error instanceof ConnectError) {
          logLine(
            `if ${quoteIfUnsafe(loneStore)} is one of several nodes, name them all with commas between them; the copy then goes on through another`,
          );
          loneStore = undefined;
        }
        if (name === null || isTransient(error)) return sometimes(() => text);
        if (error instanceof HeldObject) {
          explainNewSource();
          if (held.size >= NAMED_COUNT_MAX || held.has(name)) return;
          held.add(name);
          return logLine(escapeLine(error.message));
        }
        if (told.get(name) !== text) logLine(text);
        if (told.size >= REMEMBERED_COUNT_MAX) told.clear();
        return void told.set(name, text);
      }
      case "comparing":
        return isQuiet ? undefined : logLine("comparing every object");
      case "compared": {
        const { found, failing, spared } = news;
        if (spared > 0)
          logLine(`the source is empty, so the ${pluralized(spared, "object")} of the target stay`);
        const left = failing > 0 ? `, with ${pluralized(failing, "name")} still to be done` : "";
        if (!isQuiet)
          logLine(`compared ${pluralized(found, "object")}${left}; following the changes`);
      }
    }
  };
}
