/**
 * The page's problems, and what `cairn doctor` advises. That needs a probe of every link, so it is asked
 * for only twice a minute, and when the problems change.
 */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import {
  type DoctorFinding,
  drainedNodeText,
  FINALIZE_REMINDER,
  type Overview,
  slowLine,
} from "../health/overview.ts";
import type { RouteReader } from "./feed.ts";
import { Panel } from "./panels.tsx";

const POLL_MS = 30_000;

type Props = { readonly overview: Overview; readonly read: RouteReader };

function useFindings({ overview, read }: Props): readonly DoctorFinding[] {
  const [findings, setFindings] = useState<readonly DoctorFinding[]>([]);
  // Digits are ignored, since the counts and times in a problem's text change with every overview.
  const problems = overview.problems.join().replaceAll(/\d+/g, "");
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout>;
    let isOver = false;
    const poll = async (): Promise<void> => {
      const answer = await read<{ findings: DoctorFinding[] }>("overview/findings");
      if (isOver) return;
      setFindings("findings" in answer ? answer.findings : []);
      timer = setTimeout(poll, POLL_MS);
    };
    void poll();
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [read, problems]);
  return findings;
}

/** Formats the parts between backticks as code. */
const withCode = (text: string): (string | JSX.Element)[] =>
  text.split("`").map((part, at) => (at % 2 === 0 ? part : <code key={at}>{part}</code>));

export function Problems({ overview }: Pick<Props, "overview">): JSX.Element | null {
  if (overview.problems.length === 0) return null;
  return (
    <Panel id="problems" title="Problems">
      <ul>
        {overview.problems.map((problem) => (
          <li key={problem}>{withCode(problem)}</li>
        ))}
      </ul>
    </Panel>
  );
}

export function Advice(props: Props): JSX.Element | null {
  const findings = useFindings(props);
  const { awaitsFinalize, reserved, slow } = props.overview;
  const notes = [
    ...(awaitsFinalize ? [FINALIZE_REMINDER] : []),
    ...(reserved === null ? [] : [drainedNodeText(reserved)]),
    ...slow.map((part) => `${slowLine(part)}; ${part.fix}`),
  ];
  if (findings.length + notes.length === 0) return null;
  return (
    <Panel id="advice" title="What to do" note="as cairn doctor advises">
      <ul>
        {findings.map(({ node, problem, fix }) => (
          <li key={`${node} ${problem}`}>
            {node !== null && <b>{node}: </b>}
            {withCode(problem)}
            <p class="muted">Fix: {withCode(fix)}</p>
          </li>
        ))}
        {notes.map((note) => (
          <li key={note}>{withCode(note)}</li>
        ))}
      </ul>
    </Panel>
  );
}
