/**
 * Which form a marked chunk should get now, given the room on each member, and which forms it may then lose
 * (docs/design/erasure.md). Every node asks this for itself. Pure.
 */
import type { NodeId } from "../../../base/ids.ts";
import { zoneCount } from "../../../base/zones.ts";
import { shardCountOf } from "../../metadata/codes.ts";
import {
  codesFor,
  type Form,
  formsOf,
  isComplete,
  keptOn,
  type LayoutRules,
  nodesOfForm,
  promisedLosses,
  wantedForm,
} from "../../metadata/layout.ts";
import { type Chunk, COPY_COUNT } from "../../metadata/schema.ts";
import type { Placement } from "../placement.ts";
import type { Room } from "../room.ts";
import { type FormPlan, fileBytesIn, planForm } from "../shard-placement.ts";

export type ConversionFacts = {
  readonly placement: Placement;
  readonly rules: LayoutRules;
  /** The room on each member that is not gone. */
  readonly rooms: ReadonlyMap<NodeId, Room>;
};

/** The move of a chunk's copy from a full member to one with room. */
export type Relief = { readonly chunk: Chunk; readonly from: NodeId; readonly to: NodeId };

/** A member takes the copy of a full one only if it has this many times the room, so that it never hands it back. */
const RELIEF_ROOM_FACTOR = 4;

const sizeFactorOf = (form: Form): number =>
  form === null ? COPY_COUNT : shardCountOf(form) / form.dataCount;

/** Whether a form survives less than the chunk's class promises, as after a change to the standard class. */
const isTooWeak = (chunk: Chunk, form: Form): boolean =>
  form !== null && form.parityCount < promisedLosses(chunk);

/** The plan that leaves a chunk as it is: its thriftiest complete form that is strong enough. The chunk must need no repair. */
export function presentPlan({ placement }: ConversionFacts, chunk: Chunk): FormPlan {
  const counted = keptOn(chunk, (node) => placement.counts(node));
  const complete = formsOf(counted).filter((form) =>
    isComplete(counted, form, placement.copyCount),
  );
  const [form = null] = complete.toSorted(
    (a, b) =>
      Number(isTooWeak(chunk, a)) - Number(isTooWeak(chunk, b)) ||
      sizeFactorOf(a) - sizeFactorOf(b),
  );
  return { form, added: [], isComplete: true, isReady: true };
}

/**
 * Plans the thriftiest form whose new files go to members that have room to spare, or get more back than they
 * give. Failing that, a form that takes no more than the present one may use up a member's room.
 */
export function planConversion(facts: ConversionFacts, chunk: Chunk): FormPlan {
  const { placement, rules, rooms } = facts;
  const wanted = wantedForm(rules, chunk);
  const present = presentPlan(facts, chunk);
  const codes = codesFor(rules, chunk);
  const forms = wanted === null || isTooWeak(chunk, present.form) ? [...codes, null] : codes;
  const fits = (form: Form, node: NodeId): boolean =>
    (rooms.get(node)?.bytes ?? 0) > fileBytesIn(chunk, form);
  const isEasy = (form: Form, node: NodeId): boolean =>
    rooms.get(node)?.isShort === false ||
    (nodesOfForm(chunk, present.form).includes(node) &&
      fileBytesIn(chunk, form) < fileBytesIn(chunk, present.form));
  const saves = (form: Form): boolean => sizeFactorOf(form) <= sizeFactorOf(present.form);
  for (const takes of [isEasy, saves])
    for (const form of forms) {
      const hasRoom = (node: NodeId): boolean => fits(form, node) && takes(form, node);
      const plan = planForm(placement, rules, chunk, form, hasRoom);
      if (plan.isReady) return plan;
    }
  return present;
}

/**
 * Plans the move of a copy whose holder has no room for its shard, if nothing else keeps the chunk from its
 * wanted code. That member would gain the most from the conversion, but cannot begin it.
 */
export function planRelief(facts: ConversionFacts, chunk: Chunk): Relief | null {
  const { placement, rules, rooms } = facts;
  const { holders } = chunk;
  const wanted = wantedForm(rules, chunk);
  if (wanted === null || holders.length < COPY_COUNT) return null;
  const roomOf = (node: NodeId): number => rooms.get(node)?.bytes ?? 0;
  const fits = (node: NodeId): boolean => roomOf(node) > fileBytesIn(chunk, wanted);
  const takes = (node: NodeId): boolean => fits(node) || holders.includes(node);
  const { isReady, added } = planForm(placement, rules, chunk, wanted, takes);
  const from = added.find(({ node }) => !fits(node))?.node;
  if (!isReady || from === undefined) return null;
  const staying = holders.filter((node) => node !== from);
  const to = placement
    .order(chunk.id, staying)
    .find(
      (node) =>
        roomOf(node) > RELIEF_ROOM_FACTOR * fileBytesIn(chunk, null) &&
        zoneCount(rules.places, [...staying, node]) >= zoneCount(rules.places, holders),
    );
  return to === undefined ? null : { chunk, from, to };
}

/**
 * The forms to keep once `form` is complete. The wanted code waits for a member that is gone, so that its
 * return costs nothing, unless a node with such a shard is short of space.
 */
export function formsToKeep(facts: ConversionFacts, chunk: Chunk, form: Form): Form[] {
  const { placement, rules, rooms } = facts;
  const wanted = wantedForm(rules, chunk);
  const nodes = nodesOfForm(chunk, wanted);
  const awaitsReturn =
    wanted !== form &&
    nodes.some((node) => placement.isGone(node)) &&
    !nodes.some((node) => rooms.get(node)?.isShort === true);
  return awaitsReturn ? [form, wanted] : [form];
}
