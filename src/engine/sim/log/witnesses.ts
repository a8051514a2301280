/**
 * Outside witnesses in a simulated merge: nodes that answer C2SP tlog-witness from one row on their
 * disk, and the policy that each member has. The faults are here; dist knows nothing of them.
 */
import { concatBytes, fromUtf8, readU64be, u64be, utf8 } from "../../base/bytes.ts";
import { publicKeyOf } from "../../base/ed25519.ts";
import type { Core, Effect, Event, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { cosign } from "../../log/format/cosignature.ts";
import { EMPTY_ROOT } from "../../log/format/merkle.ts";
import { vkeyOf } from "../../log/format/note.ts";
import { checkPolicy, parsePolicy, type TrustPolicy } from "../../log/format/policy.ts";
import type { MergeConfig, TreeHead, WitnessPolicy } from "../../log/merge/config.ts";
import { witnessPolicyOf } from "../../log/merge/publish/witness-policy.ts";
import { checkOffer, parseAddCheckpoint, type WitnessedTree } from "../../log/witness/decide.ts";
import type { Answer, AnswerOf, RequestOf, WireRequest } from "../../wire/messages.ts";

/** How a witness behaves. `late` repeats its previous response to every other request, as the real transport may. */
export const WITNESS_BEHAVIOURS = ["honest", "late", "garbled"] as const;
/** What a member's `witnessPolicy` names: the quorum, `quorum none`, or nothing. */
export const WITNESS_POLICY_KINDS = ["quorum", "none", "unset"] as const;

export type WitnessCounts = { readonly count: number; readonly needed: number };
type LogKeys = Pick<MergeConfig, "origin" | "logPublicKey" | "secondaries">;
type Out = Effect<WireRequest, Answer>;
type Pending = {
  readonly id: number;
  readonly body: RequestOf<"witness.add">;
  readonly timeMs: number;
};
type State = {
  /** Requests wait here while a write is on its way to disk. */
  readonly waiting: Pending[];
  isWriting: boolean;
  lastTicket: number;
  previous: AnswerOf<"witness.answered"> | null;
};

const ROW = utf8("witnessed");

export function lastCosignedTree(snap: Snapshot): WitnessedTree {
  const raw = snap.get("local", ROW);
  return raw === undefined
    ? { size: 0, root: EMPTY_ROOT }
    : { size: readU64be(raw, 0) ?? 0, root: raw.slice(8) };
}

export class Witnesses {
  readonly ids: readonly NodeId[];
  readonly conducts = new Map<NodeId, (typeof WITNESS_BEHAVIOURS)[number]>();
  /** Each member's witness policy. The default is `quorum`. */
  readonly policies = new Map<NodeId, (typeof WITNESS_POLICY_KINDS)[number]>();
  /** A member was given `quorum none`, so checkpoints may lack the quorum. */
  isWaived = false;
  private readonly log: LogKeys;
  private readonly seeds: ReadonlyMap<NodeId, Uint8Array>;
  private readonly policy: TrustPolicy;
  private readonly asked: WitnessPolicy;

  constructor({ count, needed }: WitnessCounts, log: LogKeys, seedOf: (id: NodeId) => Uint8Array) {
    this.ids = Array.from({ length: count }, (_, at) => nodeId(`w${at + 1}`));
    this.log = log;
    this.seeds = new Map(this.ids.map((id) => [id, seedOf(id)]));
    const lines = [...this.seeds].map(
      ([id, seed]) => `witness ${id} ${vkeyOf(id, 4, publicKeyOf(seed))} http://${id}\n`,
    );
    this.policy = parsePolicy(
      `${lines.join("")}group g ${needed} ${this.ids.join(" ")}\nquorum g\n`,
    );
    const request = witnessPolicyOf(this.policy, log);
    const witnesses = request.witnesses.map((each) => ({ ...each, peer: nodeId(each.name) }));
    this.asked = { ...request, witnesses };
  }

  /** The witness policy for a member's config. */
  configOf(member: NodeId): Pick<MergeConfig, "witnessPolicy"> {
    const kind = this.policies.get(member) ?? "quorum";
    if (kind === "unset") return {};
    return { witnessPolicy: kind === "none" ? { ...this.asked, quorum: null } : this.asked };
  }

  /** Why a verifier with the policy rejects this published head, or null. */
  objectionTo({ size, note }: TreeHead): string | null {
    const { origin, logPublicKey: publicKey } = this.log;
    if (size === 0 || this.isWaived) return null;
    try {
      checkPolicy(fromUtf8(note), this.policy, { origin, name: origin, type: 1, publicKey });
      return null;
    } catch (error) {
      if (error instanceof EngineError) return error.message;
      throw error;
    }
  }

  coreOf(id: NodeId): Core<WireRequest, Answer, WireRequest, Answer> {
    const state: State = { waiting: [], isWriting: false, lastTicket: 0, previous: null };
    const step = (event: Event<WireRequest, Answer>, snap: Snapshot): Out[] => {
      if (event.kind === "request" && event.body.kind === "witness.add")
        state.waiting.push({ id: event.id, body: event.body, timeMs: event.timeMs });
      if (event.kind === "full") state.previous = null;
      if (event.kind === "full" || event.kind === "stored") state.isWriting = false;
      const effects: Out[] = [];
      while (!state.isWriting && state.waiting.length > 0)
        effects.push(...this.serve(id, state, state.waiting.shift() as Pending, snap));
      return effects;
    };
    return { name: "witness", memory: state, step };
  }

  private serve(self: NodeId, state: State, { id, body, timeMs }: Pending, snap: Snapshot): Out[] {
    const conduct = this.conducts.get(self);
    const { previous } = state;
    state.previous = null;
    if (conduct === "late" && previous !== null) return [{ kind: "answer", id, body: previous }];
    const answer = (status: number, text: string): Out => {
      const { oldSize, size } = body;
      state.previous = {
        kind: "witness.answered",
        oldSize,
        size,
        status,
        body: utf8(text),
        retryAfterMs: null,
      };
      return { kind: "answer", id, body: state.previous };
    };
    const { origin, logPublicKey: publicKey } = this.log;
    const offer = parseAddCheckpoint(body.body, [{ name: origin, type: 1, publicKey }]);
    if ("status" in offer) return [answer(offer.status, offer.text)];
    const refusal = checkOffer(offer, lastCosignedTree(snap));
    if (refusal !== null) return [answer(refusal.status, refusal.text)];
    const { note, checkpoint: next } = offer;
    const seed = conduct === "garbled" ? EMPTY_ROOT : (this.seeds.get(self) as Uint8Array);
    const line = cosign({ name: self, seed, note, timeSeconds: Math.floor(timeMs / 1_000) });
    const value = concatBytes(u64be(next.size), next.root);
    state.isWriting = true;
    return [
      {
        kind: "write",
        ticket: ++state.lastTicket,
        db: "local",
        batch: [{ op: "put", key: ROW, value }],
      },
      answer(200, line),
    ];
  }
}
