/**
 * `POST /?cairn-access`: who may do what in some places, why, and what a change would make of that. Each
 * verdict comes from `Permissions`, which also decides real requests. Nothing is ever written.
 */

import { lenientText } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { catching, type Task } from "../../../host/task.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { websiteOf } from "../../metadata/website.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { S3Response } from "../../protocol/request.ts";
import { fetchAgreedTime } from "../access/context.ts";
import { yieldToLoop } from "../body/long-lists.ts";
import { LONG_XML_BYTES_MAX, type S3Call } from "../call.ts";
import { Fields } from "../minio-admin/admin-call.ts";
import { jsonResponse } from "../own-operations.ts";
import { hostsOfSite } from "../website/hosts.ts";
import {
  type AccessAnswer,
  type AccessChange,
  type HolderAccess,
  type HolderName,
  OPERATIONS,
  type PlaceAccess,
} from "./answer.ts";
import { cellOf, differencesOf, probesOf, reasonsOf, SupposedCaller } from "./cells.ts";
import { NEW_KEY } from "./draft.ts";
import { isAnyPerson, keysOf } from "./holders.ts";
import { findOwnAcls, placeText, type SurveyedPlace } from "./places.ts";
import { type Question, readQuestion } from "./question.ts";

const SLICE_MS = 8;
const SURVEY_MS_MAX = 20_000;
const OBJECTS_MAX = { quick: 2_000, usual: 2_000_000 };
const CHANGES_MAX = 2_000;
const CELLS_MAX = 100_000;
const DRAFT_REFUSALS: readonly string[] = ["USAGE", "NOT_FOUND", "NOT_ALLOWED", "S3_CONFLICT"];

export function* surveyAccess(call: S3Call): Task<S3Response> {
  const fields = new Fields(lenientText(yield* call.payload(LONG_XML_BYTES_MAX).bytes()));
  yield* fetchAgreedTime(call);
  const question = yield* catching(readQuestion(call, fields), (error) => {
    const isOfDraft = error instanceof EngineError && DRAFT_REFUSALS.includes(error.code);
    throw isOfDraft ? new S3Error("InvalidArgument", error.message) : error;
  });
  return jsonResponse(yield* new Survey(call, question).run());
}

/** The website of a place's bucket, as a member of the answer, if it has one. */
function siteOf(call: S3Call, { name, bucket }: SurveyedPlace): Pick<PlaceAccess, "website"> {
  const { sites } = call.services;
  return call.peek((rows) => {
    const website = websiteOf(rows, bucket.id);
    if (website === null) return {};
    const hosts = hostsOfSite(rows, name, website, sites);
    return { website: { hosts, urls: hosts.flatMap((host) => sites.urlOf(host) ?? []) } };
  });
}

/** Yields each place with each holder, and the list in `answers` that takes the result. */
function* pairsOf(
  call: S3Call,
  { places, holders, explained }: Question,
  answers: PlaceAccess[],
): Generator<[SurveyedPlace, HolderName, HolderAccess[]]> {
  for (const place of places) {
    const results: HolderAccess[] = [];
    const site = explained.has(place.name) && siteOf(call, place);
    answers.push({ place: placeText(place), holders: results, ...site });
    for (const holder of holders) yield [place, holder, results];
  }
}

class Survey {
  private readonly call: S3Call;
  private readonly question: Question;
  private readonly changes: AccessChange[] = [];
  private readonly gaps = new Set<string>();
  private readonly notes = new Set<string>();
  private cellCount = 0;

  constructor(call: S3Call, question: Question) {
    this.call = call;
    this.question = question;
  }

  *run(): Task<AccessAnswer> {
    const { call, question } = this;
    const { deps } = call.services.table;
    const untilMs = deps.monotonicMs() + SURVEY_MS_MAX;
    const isSpent = (): boolean => deps.monotonicMs() > untilMs || this.cellCount > CELLS_MAX;
    const objectsMax = Math.ceil(
      (question.isQuick ? OBJECTS_MAX.quick : OBJECTS_MAX.usual) /
        Math.sqrt(question.places.length),
    );
    const places: PlaceAccess[] = [];
    const work = pairsOf(call, question, places);
    for (const place of question.places)
      if (isSpent() || !(yield* findOwnAcls(call, place, objectsMax)))
        this.gaps.add("Some objects were not looked at, and may have an ACL of their own.");
    for (let next = work.next(); !next.done; yield* yieldToLoop(call)) {
      if (isSpent()) {
        this.gaps.add("There was too much to judge. Ask about one bucket, or one key.");
        break;
      }
      call.peek((rows) => {
        const drafted = question.draft && rows.drafted(question.draft);
        for (const endMs = deps.monotonicMs() + SLICE_MS; !next.done;) {
          const [place, holder, holders] = next.value;
          holders.push(...this.judge(place, holder, rows, drafted));
          next = work.next();
          if (deps.monotonicMs() > endMs) return;
        }
      });
    }
    return {
      places,
      changes: this.changes,
      gaps: [...question.gaps, ...this.gaps, ...this.notes],
      isComplete: this.gaps.size === 0,
      defaultOrigins: call.services.minio?.origins ?? [],
    };
  }

  /** Returns what a holder may do, unless that is nothing, and records what the draft changes for it. */
  private judge(
    place: SurveyedPlace,
    holder: HolderName,
    rows: S3Rows,
    drafted: S3Rows | null,
  ): HolderAccess[] {
    const now = this.callersFor(place, holder, rows);
    const after = drafted === null ? now : this.callersFor(place, holder, drafted);
    const probes = probesOf(place, drafted === null ? now : [...now, ...after]);
    if (!probes.isComplete) this.gaps.add(`The policies for ${place.name} have too many patterns.`);
    if (after.length === 0 && this.question.holders.length === 1)
      this.notes.add("This key is disabled or has expired, or its parent has.");
    const isExplained = this.question.explained.has(place.name);
    const named = { ...holder, name: holder.name === NEW_KEY ? "" : holder.name };
    const may: HolderAccess["may"] = {};
    for (const operation of OPERATIONS) {
      if (operation === "readVersions" && place.bucket.versioning === "") continue;
      const asked = probes.of[operation];
      const reasons = reasonsOf(after, operation, asked);
      const cell = cellOf(asked, reasons);
      may[operation] = isExplained ? cell : { ...cell, reasons: [] };
      if (drafted === null) continue;
      for (const each of differencesOf(reasonsOf(now, operation, asked), reasons))
        this.record({ ...named, ...each, operation, ...(!isExplained && { rule: "" }) });
    }
    const mayNothing = Object.values(may).every(({ extent }) => extent === "none");
    const isAsked = holder.kind === "stranger" || this.question.holders.length === 1;
    if (mayNothing && !isAsked) return [];
    this.cellCount += OPERATIONS.length;
    return [{ ...named, may }];
  }

  private callersFor(place: SurveyedPlace, holder: HolderName, rows: S3Rows): SupposedCaller[] {
    const { call } = this;
    const facts = { keyring: call.services.keyring, nowMs: call.agreedMs ?? call.nowMs };
    return keysOf(holder, facts, rows, `${place.name}/${place.prefix}`).flatMap((key) => {
      const supposed = call.supposing(rows, key, place.name);
      return supposed.found === null ? [] : new SupposedCaller(supposed, isAnyPerson(holder));
    });
  }

  /** At the limit, what a draft opens takes the place of what it closes. */
  private record(change: AccessChange): void {
    const { changes } = this;
    if (changes.length < CHANGES_MAX) return void changes.push(change);
    this.gaps.add("The change has more effects than are listed.");
    const at = change.opens ? changes.findLastIndex(({ opens }) => !opens) : -1;
    if (at >= 0) changes[at] = change;
  }
}
