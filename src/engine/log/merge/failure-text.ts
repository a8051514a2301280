/**
 * Prints and parses the text of the marks that report a failure of a merge step.
 */
type Failure = { readonly code: string; readonly detail: string };

export const copyFailureText = ({ code, detail }: Failure): string => `${code}: ${detail}`;
export const latchedText = (failure: Failure): string => `latched: ${copyFailureText(failure)}`;
export const gateShutText = (detail: string): string => `gate shut: ${detail}`;
export const parseFailureDetail = (text: string): string =>
  text.replace(/^([A-Z_]+|gate shut|latched: [A-Z_]+): /, "");
