/**
 * The page of a simulated run, which the REPL's `diagram FILE.html` writes: a sequence diagram, and
 * beside it what the chosen event did. The address keeps that event's number.
 */
import { render } from "preact";
import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import type { PageEvent, RunPage } from "../../base/run-page.ts";
import { Diagram } from "./diagram.tsx";
import { EventPanel } from "./event-panel.tsx";
import "../theme.css";
import "./run.css";

const numberInAddress = (): number => Number(location.hash.slice(1));

/** The event that a key leads to, among those that are drawn. */
function eventAfter(
  key: string,
  drawn: readonly PageEvent[],
  { number }: PageEvent,
): PageEvent | undefined {
  const among = /^Arrow(Left|Right)$/.test(key)
    ? drawn.filter(({ steps }) => steps.length > 0)
    : drawn;
  if (["ArrowDown", "ArrowRight", "j"].includes(key))
    return among.find((each) => each.number > number);
  if (["ArrowUp", "ArrowLeft", "k"].includes(key))
    return among.findLast((each) => each.number < number);
  return key === "Home" ? drawn[0] : key === "End" ? drawn.at(-1) : undefined;
}

function Page({ run }: { run: RunPage }) {
  const { events } = run;
  const [number, setNumber] = useState(numberInAddress);
  const [showsMinor, setShowsMinor] = useState(false);
  const chosen = events.find((event) => event.number === number) ?? events[0];
  const drawn = useMemo(
    () => events.filter((event) => showsMinor || event.kind !== "minor" || event === chosen),
    [showsMinor, chosen],
  );
  useLayoutEffect(() => {
    const choose = (event: PageEvent): void => {
      location.replace(`#${event.number}`);
      setNumber(event.number);
    };
    window.onhashchange = () => setNumber(numberInAddress());
    window.onkeydown = (press) => {
      if (chosen === undefined || press.ctrlKey || press.altKey || press.metaKey) return;
      const cause = events.find((event) => event.number === chosen.cause);
      const next = press.key === "c" ? cause : eventAfter(press.key, drawn, chosen);
      if (next === undefined) return;
      press.preventDefault();
      document.querySelector<HTMLElement>("a:focus")?.blur();
      choose(next);
    };
    document.querySelector("[aria-current=true]")?.scrollIntoView({ block: "nearest" });
  });
  return (
    <>
      <header>
        <h1>{run.title}</h1>
        <span class="muted">
          {run.summary}. {run.leftOut}
        </span>
        <label>
          <input type="checkbox" checked={showsMinor} onChange={() => setShowsMinor(!showsMinor)} />{" "}
          All timers
        </label>
        <span class="muted">
          <kbd>↑</kbd> <kbd>↓</kbd> event · <kbd>←</kbd> <kbd>→</kbd> step of the design ·{" "}
          <kbd>c</kbd> cause
        </span>
      </header>
      <Diagram lanes={run.lanes} events={drawn} chosen={chosen} />
      {chosen && <EventPanel key={chosen.number} run={run} event={chosen} />}
    </>
  );
}

const run: RunPage = JSON.parse(document.getElementById("run")?.textContent ?? "");
render(<Page run={run} />, document.body.appendChild(document.createElement("main")));
