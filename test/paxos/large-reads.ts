/** Large reads in the thread of a test. */
import type {
  FrozenState,
  LargeReads,
  RowSpan,
} from "../../src/engine/paxos/services/large-read.ts";

/** `onStep` is called after each step, the last one too. */
export const readsOn = (
  freeze: (spans: readonly RowSpan[]) => FrozenState,
  onStep = (): void => {},
): LargeReads =>
  async function* (read, ask) {
    const steps = read.run(freeze(read.spansOf?.(ask) ?? []), structuredClone(ask));
    for (;;) {
      const step = steps.next();
      onStep();
      if (step.done === true) return structuredClone(step.value);
      yield step.value;
    }
  };
