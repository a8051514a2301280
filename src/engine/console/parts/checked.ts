/**
 * Refuses a value in its field. The browser then shows the reason there, and does not submit the form.
 */
import { messageOf } from "./state.ts";

type Input = HTMLInputElement | HTMLTextAreaElement;
type CheckProps = { ref(input: Input | null): void; onInput(event: Event): void };

/** The properties of a field whose text must pass `check`, which throws the reason. */
export function checkedBy(check: (text: string) => unknown): CheckProps {
  const ref = (input: Input | null): void => {
    try {
      if (input?.value) check(input.value);
      input?.setCustomValidity("");
    } catch (error) {
      input?.setCustomValidity(messageOf(error));
    }
  };
  return { ref, onInput: (event) => ref(event.currentTarget as Input) };
}
