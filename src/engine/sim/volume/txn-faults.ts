/**
 * Faults of single transactions. The network knows only whole messages, and one message carries many
 * transactions, so this filter takes a transaction out of its message on arrival at a mirror.
 */
import type { NodeId } from "../../base/ids.ts";
import { compareStamps, type Stamp, stampText } from "../../volume/stamp.ts";
import type { BlockRun, VolumeMessage, VolumeMessageOf } from "../../wire/volume-messages.ts";

/** Selects the copies of a transaction that are sent to one mirror. A null `stamp` selects every transaction. */
export type TxnSelector = {
  readonly volume: number;
  readonly to: NodeId;
  readonly stamp: Stamp | null;
};
export type HeldCopy = { readonly from: NodeId; readonly message: VolumeMessageOf<"volume.write"> };
/** `hold` lasts until it is ended. The others apply to one copy; `pass` overrides a hold. */
export type TxnFault = "hold" | "drop" | "corrupt" | "pass";
type Rule = TxnSelector & { readonly treatment: TxnFault; readonly held: HeldCopy[] };

const covers = (rule: TxnSelector, { volume, to, stamp }: TxnSelector): boolean =>
  rule.volume === volume &&
  rule.to === to &&
  (rule.stamp === null || (stamp !== null && compareStamps(rule.stamp, stamp) === 0));

export class TxnFaultFilter {
  /** Nodes whose acks are lost. */
  readonly mute = new Set<NodeId>();
  /** The active rules, newest first. */
  private rules: Rule[] = [];

  add(treatment: TxnFault, copies: TxnSelector): void {
    if (treatment !== "hold" || this.heldCount(copies) === null)
      this.rules.unshift({ ...copies, treatment, held: [] });
  }

  /** The number of copies that are held back, or null if there is no such hold. */
  heldCount(copies: TxnSelector): number | null {
    return this.holdOf(copies)?.held.length ?? null;
  }

  /** The holds of single transactions, oldest first. */
  holds(): (TxnSelector & { readonly stamp: Stamp })[] {
    return this.rules
      .flatMap(({ treatment, volume, to, stamp }) =>
        treatment === "hold" && stamp !== null ? { volume, to, stamp } : [],
      )
      .reverse();
  }

  /** Ends a hold and returns what it kept, oldest first. */
  endHold(copies: TxnSelector): readonly HeldCopy[] {
    const hold = this.holdOf(copies);
    this.rules = this.rules.filter((rule) => rule !== hold);
    return hold?.held ?? [];
  }

  clear(): void {
    this.rules = [];
    this.mute.clear();
  }

  /** Applies the rules to a message. A write arrives even if it has lost every transaction, so `notify` names those: `1.2 dropped`. */
  screen(
    from: NodeId,
    to: NodeId,
    message: VolumeMessage,
    notify: (fate: string) => void,
  ): VolumeMessage | null {
    if (message.kind === "volume.ack" && this.mute.has(from)) {
      notify("lost");
      return null;
    }
    if (message.kind !== "volume.write" || this.rules.length === 0) return message;
    const taken: { id: string; fate: string }[] = [];
    const runs = message.runs.flatMap((run): BlockRun[] => {
      const rule = this.rules.find((each) =>
        covers(each, { volume: message.volume, to, stamp: run }),
      );
      if (rule === undefined) return [run];
      if (rule.treatment === "hold") rule.held.push({ from, message: { ...message, runs: [run] } });
      else this.rules = this.rules.filter((each) => each !== rule);
      if (rule.treatment === "corrupt") return [corrupted(run)];
      if (rule.treatment === "pass") return [run];
      taken.push({ id: stampText(run), fate: rule.treatment === "hold" ? "held" : "dropped" });
      return [];
    });
    if (taken.length > 0) notify(taken.map(({ id, fate }) => `${id} ${fate}`).join(", "));
    return { ...message, runs };
  }

  private holdOf(copies: TxnSelector): Rule | undefined {
    return this.rules.find((rule) => rule.treatment === "hold" && covers(rule, copies));
  }
}

function corrupted(run: BlockRun): BlockRun {
  const last = run.body.at(-1);
  return last === undefined ? run : { ...run, body: run.body.with(-1, last ^ 1) };
}
